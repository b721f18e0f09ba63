package checkup

// presenceEntries are the findings about what should exist, and does not answer.
var presenceEntries = []Entry{
	{"leader.missing", criticals,
		"No replica leads, and the holder of the lease keeps the others from it. Rotations, renewals of the issuer " +
			"and new JWT keys wait meanwhile.",
		"Read the named replica's log, and stop it. Another replica takes the lease within 20 s. If it has the " +
			"sealing key from before a recovery, also end its sessions at the store."},
}
