package compat

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/spiffe/go-spiffe/v2/workloadapi"

	"github.com/chancery-project/chancery/test/process"
)

// TestADownstreamServerOfAReleaseUpgradesInPlace upgrades a parent and its downstream server in either order, while
// their released agents keep running.
func TestADownstreamServerOfAReleaseUpgradesInPlace(t *testing.T) {
	if !process.Full() {
		t.Skip("waits for several issuers to expire; set CHANCERY_FULL=1")
	}
	eachReleaseIf(t, func(r release) bool { return r.commit == rowsRelease }, func(t *testing.T, r release) {
		var wg sync.WaitGroup // the cases mostly wait, so they share one slot of -parallel
		defer wg.Wait()
		for name, upgrade := range map[string]func(parent, child *member){
			"parent first": func(parent, child *member) {
				parent.upgrade()
				parent.await("state upgrade" + c)
				child.awaitNewIssuer()
				child.upgrade()
				child.pin(parent)
			},
			"downstream server first": func(parent, child *member) {
				child.upgrade()
				child.awaitNewIssuer()
				child.pin(parent)
				child.awaitFinding("parent.unfollowed", "a release before 0.4.0")
				child.awaitNewIssuer()
				parent.upgrade()
				child.awaitFinding("parent.unfollowed", "state upgrade")
				child.awaitNewIssuer()
				parent.await("state upgrade" + c)
			},
		} {
			wg.Go(func() {
				t.Run(name, func(t *testing.T) {
					parent, child := startReleasedHierarchy(t, r)
					workloads := []*workload{parent.watch("agent.sock"), child.watch("agent.sock")}
					upgrade(parent, child)
					parent.await("downstream list -o json"+c, `"signingRoot"`)
					parent.rotateRoot(c, workloads)
					child.awaitNewIssuer() // although serverRoots has only the old root
				})
			})
		}
	})
}

// member is a CA of a hierarchy, as the version that runs its server uses it.
type member struct {
	site
	next   site // as this tree uses it
	server *process.Process
}

func startReleasedHierarchy(t *testing.T, r release) (parent, child *member) {
	parent = new(member)
	child = new(member)
	parent.site, parent.next = newSite(t, r)
	child.site, child.next = newSite(t, r)
	parent.configureServer("server", sqlite,
		fmt.Sprintf("%s, issuers: [{identity: %q, maxLifetime: 40s}]", shortLived, workloadID))
	parent.run("authority init" + c)
	parent.startWithAgent()
	child.write("parent-roots.pem", parent.read("roots.pem"))
	child.configureServer("server", sqlite, fmt.Sprintf(
		"%s, parent: {lifetime: 40s, chancery: {server: %q, tokenFile: %q, serverRoots: parent-roots.pem}}",
		shortLived, parent.listen, parent.path("token")))
	child.run("authority init --root parent-roots.pem" + c)
	child.startWithAgent()
	return parent, child
}

func (m *member) startWithAgent() {
	m.server = m.startServer()
	m.configureSidecar("agent", "")
	m.start("agent", "agent", "/readyz")
}

// upgrade restarts the server with this tree's binary.
func (m *member) upgrade() {
	m.stop(m.server)
	m.site = m.next
	m.server = m.startServer()
}

// pin restarts the server with the parent's bundle key.
func (m *member) pin(parent *member) {
	pin := strings.TrimSpace(parent.run("machine ca-pin" + c))
	m.replace("server.yaml", "serverRoots:", fmt.Sprintf("bundleKey: %q, serverRoots:", pin))
	m.upgrade()
}

func (m *member) awaitFinding(texts ...string) {
	m.Helper()
	m.eventually("status", func() (string, error) { return m.report("status -o json" + c) }, texts...)
}

// awaitNewIssuer waits until the agent has had SVIDs from three issuers. The second may have been signed earlier.
func (m *member) awaitNewIssuer() {
	m.Helper()
	issuers := map[string]bool{}
	m.eventually("an SVID from a new issuer", func() (string, error) {
		svid, err := workloadapi.FetchX509SVID(m.Context(), workloadapi.WithAddr("unix://"+m.path("agent.sock")))
		if err != nil {
			return "", err
		}
		issuers[string(svid.Certificates[0].AuthorityKeyId)] = true
		return fmt.Sprint(len(issuers), " issuers"), nil
	}, "3 issuers")
}

// TestAHierarchyOfBothVersions has a cluster of one version join a parent of the other, and follow its root rotation.
// If the release can, the cluster first follows a rotation of the bundle key.
func TestAHierarchyOfBothVersions(t *testing.T) {
	eachRelease(t, fleetRelease, func(t *testing.T, r release) {
		var wg sync.WaitGroup // the cases mostly wait, so they share one slot of -parallel
		defer wg.Wait()
		for name, releasedParent := range map[string]bool{"released parent": true, "current parent": false} {
			wg.Go(func() {
				t.Run(name, func(t *testing.T) {
					parent, currentParent := newSite(t, r)
					releasedChild, child := newSite(t, r)
					if !releasedParent {
						parent = currentParent
						child = releasedChild
					}
					parent.configureServer("server", sqlite, shortLived)
					parent.run("authority init" + c)
					parent.startServer()
					parent.invite("east", child, shortLived)
					child.startServer()
					child.start("agent", "agent", "/readyz")
					if r.since(undoRelease) {
						parent.run("bundle-key rotate --wait" + c)
					}
					parent.rotateRoot(c, []*workload{child.watch("agent.sock")})

					parent.await("revoke " + workloadID + c)
					child.await("revoke list"+c, workloadID)
				})
			})
		}
	})
}
