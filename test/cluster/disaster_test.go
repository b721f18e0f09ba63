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
	awaitHealthy(n)
}
