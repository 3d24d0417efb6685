package node

// EncryptionStats says how a node's connections to other members are encrypted.
type EncryptionStats struct {
	// By is what the node can encrypt with: "tls" for [Config.TLS] or [Config.TLSFiles], else
	// "secret" for [Config.Secret]. It is empty if the node has neither.
	By string

	// Setting is [Config.Encryption].
	Setting Encryption

	// Unencrypted lists the members whose latest connection from this node could not be encrypted
	// with the secret, sorted by name. It is empty with TLS, with [EncryptionOff] and without a
	// secret.
	Unencrypted []UnencryptedLink
}

// UnencryptedLink is a member to which this node cannot encrypt its connections.
type UnencryptedLink struct {
	Member string

	// Cause is the reason, for people to read. It may quote text from the network.
	Cause string

	// Refused is true if the node therefore sends nothing to the member, as with
	// [EncryptionRequired]. Otherwise it sends keys and values unencrypted.
	Refused bool
}

func encryptionStats(n *Node) EncryptionStats {
	s := EncryptionStats{Setting: n.cfg.Encryption}
	switch {
	case n.cfg.TLS != nil:
		s.By = "tls"
	case len(n.cfg.Secret) > 0:
		s.By = "secret"
	}
	for _, link := range n.peers.Unencrypted() {
		s.Unencrypted = append(s.Unencrypted, UnencryptedLink(link))
	}
	return s
}
