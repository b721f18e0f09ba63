package cluster

import "strings"

// The steps of TestLifecycle with the production guide's lifetime. No wait for an expiry can then end within the test.

// daveCalls uses an admin's certificate in place of Kubernetes credentials.
const daveCalls = `server=$(kubectl -n chancery get pod chancery-0 -o jsonpath={.status.podIP})
	/images/chancery-*/chancery whoami --admin tls://$server:8445 --admin-credentials /root/dave`

// lengthenLifetime waits until every agent serves only SVIDs of 12 hours. It also lists an admin.
func lengthenLifetime(n *node) {
	n.sh(setValues + "--set server.config.profile.defaultTTL=12h,server.config.profile.maxTTL=24h" +
		" --set 'server.config.admins={spiffe://" + newDomain + "/admin/dave}'")
	n.await(`first=$(admin svid list -o json | jq -er 'map(select(.via == "agent").notAfter) | min')
		echo "the first expires at $first"
		(($(date -d "$first" +%s) > $(date -d '11 hours' +%s))) && echo 'all last longer'`, "all last longer")
}

// rotateBusyRoot follows the deletion of a node. An admin is away, CronJobs run, and Deployments replace their pods.
func rotateBusyRoot(n *node) {
	n.sh("admin admin-cert create /admin/dave --write /root/dave")
	n.await(daveCalls+" && echo 'has called'", "has called")
	before := n.sh(showRoots)
	n.Log(n.sh("admin rotate plan --root --now; admin rotate start --root --now"))
	restartPrograms(n)
	n.Log(n.sh("timeout 3m kubectl chancery rotate status -w || { admin rotate status; false; }"))
	if strings.Contains(n.sh(showRoots), before) {
		n.Fatal("the old root is still trusted")
	}
	n.sh(daveCalls)
}
