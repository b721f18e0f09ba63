package checkup

// crossEntries are the findings about the cross-certificate that a planned rotation creates.
var crossEntries = []Entry{
	{"cross.ending", warns,
		"A program that has only the previous root rejects its peers once their SVIDs lack the cross-certificate.",
		"Make the named programs load the current roots. Then run `chancery rotate cross-certificate stop`, and " +
			"`resume` if anything fails."},
	{"cross.compromised", criticals,
		"A cross-certificate cannot be revoked. A program that still has an earlier root accepts whatever the thief " +
			"signs, even after the rotation.",
		"Restart the named programs with the current roots, and replace every copy of an earlier root."},
}
