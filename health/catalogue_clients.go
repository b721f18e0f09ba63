package health

// clientEntries are the findings about clients that differ from the state.
var clientEntries = []Entry{
	{"recovery-key.differs", warns,
		"Clients keep a recovery key that the state lacks, usually after the restore of an older backup. They would " +
			"not follow a recovery with any other key.",
		"Do not make a new key. At the CA that lacks it, run `chancery recovery-key create FILE` with the file of " +
			"the key that they follow. If the state has another, add --replace with that one's file. If FILE is " +
			"lost, or nobody made that key, see docs/security/stolen-server.md#the-bundle-key."},
}
