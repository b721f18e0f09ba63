package cluster

// testDisaster destroys the cluster, and restores the CA in a new one from the files that the user kept.
func testDisaster(n *node) {
	files := backUp(n)

	n.step("destroy the cluster and start another")
	n.destroy()
	n = startCluster(n.T, n.images, len(n.hosts))
	restore(n, files) // fails unless the root is the same

	n.step("the README's pods talk")
	deployExample(n)
	// An earlier revocation cannot be looked up in the lost logs, which is the only finding that may remain.
	n.await(`{ kubectl chancery status -o json || true; } |
		jq -c '[.complete, [.findings[] | select(.id != "crl.incomplete")]]'`, "[true,[]]")
}
