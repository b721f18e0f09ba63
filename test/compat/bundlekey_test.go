package compat

import (
	"strings"
	"testing"
)

// A rotation of the bundle key waits for an agent and a cluster of 0.4.0, and finishes once both are upgraded.
func TestABundleKeyRotationWaitsForEarlierReleases(t *testing.T) {
	eachReleaseIf(t, func(r release) bool { return r.commit == fleetRelease }, func(t *testing.T, r release) {
		old, now := newSite(t, r)
		oldCluster, cluster := newSite(t, r)
		now.configureServer("server", sqlite, shortLived)
		now.run("authority init" + c)
		now.startServer()
		old.configureSidecar("agent", "")
		agent := old.start("agent", "agent", "/readyz")
		now.invite("east", oldCluster, shortLived)
		east := oldCluster.startServer()
		now.await("downstream list"+c, "east")

		t.Log("the release ignores a recovery key")
		now.run("recovery-key create recovery.key" + c)
		old.await("svid fetch --socket agent.sock")

		pin := strings.TrimSpace(now.run("machine ca-pin" + c))
		now.run("bundle-key rotate" + c)
		now.await("bundle-key show"+c, "1 client that may run an earlier release", workloadID, "cluster east has not")
		old.stop(agent)
		now.start("agent", "agent", "/readyz")
		w := now.watch("agent.sock")
		now.eventually("the agent is no longer named", func() (string, error) {
			out := now.run("bundle-key show" + c)
			if strings.Contains(out, workloadID) {
				return "", nil
			}
			return out, nil
		}, "cluster east has not")
		oldCluster.stop(east)
		cluster.startServer()
		now.await("bundle-key show"+c, "earlier pins  "+pin)

		t.Log("both follow the new key through a root rotation")
		cluster.start("agent", "agent", "/readyz")
		now.rotateRoot(c, []*workload{w, cluster.watch("agent.sock")})
	})
}
