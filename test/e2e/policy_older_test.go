package e2e

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// relayedKubeconfig is a copy of a kubeconfig whose API server is behind a relay.
func (k *Kube) relayedKubeconfig(t *testing.T, file string) (string, *relay) {
	t.Helper()
	r := startRelay(t, strings.TrimPrefix(k.URL, "https://"))
	text := readFile(t, file)
	if !strings.Contains(text, k.URL) {
		t.Fatalf("%s does not name %s", file, k.URL)
	}
	copied := filepath.Join(t.TempDir(), "relayed.kubeconfig")
	writeFile(t, copied, strings.ReplaceAll(text, k.URL, "https://"+r.addr), 0o600)
	return copied, r
}

// watchPasses counts the requests that pass from now on, until done is called.
func (m *policyMesh) watchPasses() (done func() (sent, passed int)) {
	stop := make(chan struct{})
	var sent, passed int
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(10 * time.Millisecond): // polling interval
			}
			if sent++; m.allowed() == nil {
				passed++
			}
		}
	})
	var once sync.Once
	end := func() { once.Do(func() { close(stop); wg.Wait() }) }
	m.t.Cleanup(end)
	return func() (int, int) { end(); return sent, passed }
}

// One of two servers has lost its API server when a denial is applied. The agent gets the denial from the other, fails
// over to the stale server and restarts there, and still denies every request. The stale server reports which agents
// refuse its policies and why. Updates resume once it reaches its API server again.
func TestOlderPoliciesAreRefused(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	m := &policyMesh{t: t, k: StartKube(t)}
	m.api = m.k.dynamicClient(t)
	definePolicies(t, m.api)
	m.ns = m.k.Namespace(t, "shop")
	web := m.k.RunPod(t, m.ns, "web", "web", "node-a")
	m.front = m.k.RunPod(t, m.k.Namespace(t, "front"), "front", "front", "node-a")

	store := postgresStore(t)
	direct := m.k.ServerKubeconfig(t, shippedRules(t, "policy/rbac.yaml", "chancery-policy")...)
	relayed, api := m.k.relayedKubeconfig(t, direct)
	tokens := m.k.StaticCluster(t)
	sealing := filepath.Join(SocketDir(t), "key")
	var servers []*Server
	for i, kubeconfig := range []string{direct, relayed} {
		followed := m.k.Cluster(kubeconfig)
		followed.Name = "east"
		state := maps.Clone(store.state)
		state["sealingKey"] = sealing
		state["replica"] = fmt.Sprint("chancery-", i)
		config := serverYAML{
			State: state, Clusters: []clusterYAML{tokens, followed}, Policy: map[string]any{"clusters": []any{map[string]any{"name": "east"}}},
		}
		if i == 0 {
			servers = append(servers, NewServer(t, config))
		} else {
			servers = append(servers, writeServer(t, config))
			servers[i].Roots = servers[0].Roots
		}
		servers[i].Start(t)
		servers[i].WaitReady(t)
	}
	fresh := servers[0]
	stale := servers[1]
	toStale := startRelay(t, "") // agents cannot reach it yet
	m.server = fresh
	m.startWorkloads(web, []string{fresh.Listen, toStale.addr}, tokens.Name)
	m.server = stale
	m.wait("nothing is denied while there is no policy", m.allowed)

	api.to("")
	m.wait("the stale server knows that it cannot read the cluster", func() error {
		if out, _, _ := Run(t, "", "policy", "status", "-c", stale.Config); !strings.Contains(out, "cannot read authorizationpolicies from cluster east") {
			return errors.New(out)
		}
		return nil
	})
	if err := m.create(denial(m.ns, "deny", m.principal())); err != nil {
		t.Fatal(err)
	}
	m.wait("the denial takes effect", m.denied)

	done := m.watchPasses()
	fresh.Kill()
	toStale.to(stale.Listen)
	m.refused(web, "once the agent has moved")
	m.agent.Kill()
	m.agent.Start(t)
	m.wait("the agent that was restarted refuses it as well", func() error {
		if n := strings.Count(readFile(t, filepath.Join(m.agent.dir, "agent.log")), "older than the current ones"); n < 2 {
			return fmt.Errorf("it is in the log %d times", n)
		}
		return nil
	})
	m.refused(web, "once the agent was restarted")

	api.to(strings.TrimPrefix(m.k.URL, "https://"))
	m.wait("the server has caught up, and the agent takes its word", func() error {
		accepted, agents, acknowledged, err := m.status("deny")
		if err == nil && (!accepted || agents != 1 || acknowledged != 1) {
			err = fmt.Errorf("accepted %t, %d of %d", accepted, acknowledged, agents)
		}
		return err
	})
	m.wait("nothing is left of it", func() error {
		if out, says, err := Run(t, "", "policy", "status", "-c", stale.Config); err != nil {
			return fmt.Errorf("%w: %s%s", err, out, says)
		}
		return nil
	})
	sent, passed := done()
	t.Logf("of %d requests that are denied %d passed", sent, passed)
	if passed > 0 || sent < 50 {
		t.Errorf("of %d requests that are denied %d passed", sent, passed)
	}
	m.remove("deny")
	m.wait("what is new comes through", m.allowed)
}

// refused checks that the stale server reports why the agent rejects its policies, and has the finding policy.older.
func (m *policyMesh) refused(web Pod, when string) {
	m.t.Helper()
	m.wait("the stale server says why it is refused "+when, func() error {
		out, _, err := Run(m.t, "", "policy", "status", "-c", m.server.Config)
		want := "of " + web.SPIFFEID(trustDomain) + ": it keeps another server's AuthorizationPolicy from cluster east at revision "
		if err == nil || !strings.Contains(out, want) || !strings.Contains(out, "this server cannot read them now") {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	if out, _, _ := Run(m.t, "", "status", "-c", m.server.Config); !strings.Contains(out, "policy.older") || !strings.Contains(out, "cluster east") {
		m.t.Errorf("%s status has no finding policy.older:\n%s", when, out)
	}
}
