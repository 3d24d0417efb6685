// Whether the traffic between members is encrypted, and the members for which it is not.

// unencryptedOf lists the members to which others cannot encrypt, those that are refused first.
function unencryptedOf(cluster) {
  const all = (cluster?.unencrypted || []).toSorted((a, b) => !a.refused - !b.refused);
  return all.map(({member, from, cause, refused}) => {
    const most = 3, more = from.length > most ? ` and ${from.length - most} more` : '';
    const others = from.toSorted(byName).slice(0, most).join(', ') + more;
    return refused
      ? {state: 'bad', name: member, text: `is refused by ${others} for lack of encryption: ${cause}`, clause: 'unencrypted connections are refused'}
      : {state: 'warn', name: member, text: `gets unencrypted traffic from ${others}: ${cause}`, clause: 'some traffic is not encrypted'};
  });
}

// encryptionOf says in a few words how the traffic between members is encrypted. own is the
// encryption of the member that serves the page.
function encryptionOf(cluster, own) {
  if (own.by === 'tls') return 'encrypted with TLS';
  // A member of an earlier release reports no setting, and does not encrypt.
  const settings = cluster.members.filter(m => m.stats).map(m => m.stats.encryption?.setting || 'off');
  if (!own.by || settings.every(s => s === 'off')) return 'not encrypted';
  // A connection to or from a member with "off" is encrypted only if the other end requires that.
  const someDecline = settings.includes('off') && settings.filter(s => s !== 'required').length > 1;
  const someFail = (cluster.unencrypted || []).some(m => !m.refused);
  return someDecline || someFail ? 'not fully encrypted' : 'encrypted with the secret';
}

function showEncryption(cluster) {
  const own = cluster.members.find(m => m.name === cluster.self)?.stats?.encryption;
  const text = own ? '· member traffic is ' + encryptionOf(cluster, own) : '';
  if ($('encryption').textContent !== text) $('encryption').textContent = text; // keeps a selection
}
