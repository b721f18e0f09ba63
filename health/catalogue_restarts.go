package health

// restartEntries are the findings about pods that ask for a signal or a restart.
var restartEntries = []Entry{
	{"reload.ineffective", warns,
		"These pods or namespaces ask for a signal or a restart, and will not get it. Their programs may keep old " +
			"certificates and roots.",
		"Correct the stated cause, or remove the annotation (docs/operate/rotation.md#restarts)."},
	{"restart.blocked", both,
		"These pods need a restart that Chancery cannot make, or their replacements have not become ready. Critical " +
			"if a pod may still trust a stolen root.",
		"Correct the stated cause, or restart the pods yourself. Chancery keeps trying."},
}
