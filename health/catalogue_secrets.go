package health

// secretEntries are the findings about certificates in Secrets, caBundles and the DNS names of pods.
var secretEntries = []Entry{
	{"secret.refused", warns,
		"The requests of these cert-manager Certificates have failed, or are still pending. Their Secrets get no " +
			"new certificate.",
		"Correct the stated cause. After a failure, cert-manager waits an hour or more, unless you change the " +
			"Certificate or run `cmctl renew`. `chancery why certificate/NAME -n NAMESPACE` has the details."},
	{"secret.overdue", both,
		"The Secrets of these cert-manager Certificates have not been issued or renewed in time. Critical once one " +
			"has expired, unless its owner has disabled renewals.",
		"Check that cert-manager's controller runs, and read its log. " +
			"`chancery why certificate/NAME -n NAMESPACE` has the details."},
	{"secret.unwatched", warns,
		"The server cannot read cert-manager's objects or the caBundles. It may miss requests, and a root rotation waits.",
		"Fix the stated cause, such as a missing permission or an API server that is down."},
	{"ca-bundle.stolen", criticals,
		"The API server trusts a stolen root for these webhooks and API services, so the thief can pose as them. " +
			"cert-manager's cainjector never removes a root.",
		"Once the root rotation has retired that root, run `chancery trust prune-bundles` as a cluster admin."},
	{"dns-name.denied", warns,
		"These pods ask for the DNS names of their Services, and their SVIDs lack some. Clients that verify such a " +
			"name reject them.",
		"Run `chancery why NAMESPACE/POD` for the remedy. A webhook gets its name only from a cert-manager " +
			"Certificate (docs/identities/secrets.md)."},
}
