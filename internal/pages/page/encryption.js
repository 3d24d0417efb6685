// Whether the traffic between members is encrypted.

// encryptionOf says in a few words how the traffic between members is encrypted. own is the
// encryption of the member that serves the page.
function encryptionOf(cluster, own) {
  if (own.by === 'tls') return 'encrypted with TLS';
  const settings = cluster.members.filter(m => m.stats).map(m => m.stats.encryption.setting);
  if (!own.by || settings.every(s => s === 'off')) return 'not encrypted';
  // A connection to or from a member with "off" is encrypted only if the other end requires that.
  const someDecline = settings.includes('off') && settings.filter(s => s !== 'required').length > 1;
  const someFail = (cluster.unencrypted || []).some(m => !m.refused);
  return someDecline || someFail ? 'not fully encrypted' : 'encrypted with the secret';
}

function showEncryption(cluster) {
  const own = cluster.members.find(m => m.name === cluster.self)?.stats?.encryption;
  setText('encryption', own ? '· member traffic is ' + encryptionOf(cluster, own) : '');
}
