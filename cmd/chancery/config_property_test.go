package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Configs in which MOCK is a server of the test that knows no path. Between them they have most groups.
const (
	plainServer = `{trustDomain: cluster.local, listen: "127.0.0.1:0", metrics: "127.0.0.1:0",
  auditLog: audit.jsonl, state: {sqlite: store/state.db, sealingKey: secret/state.key}, `
	// These two make a start slow, so only the keys that concern them are changed.
	diskServer = plainServer + `issuanceLog: log, keys: {dir: keys, passphraseFile: passphrase}}`
	hostServer = plainServer + `jwt: {issuer: "https://MOCK"},
  clusters: [{name: a, issuer: "https://MOCK", audiences: [a], jwksFile: jwks.json}], policy: {files: [empty]},
  admins: ["spiffe://cluster.local/admin/a"],
  issuers: [{identity: "spiffe://cluster.local/ns/a/sa/a", maxLifetime: 24h}],
  federation: [{trustDomain: peer.example, url: "https://MOCK", profile: https_web}],
  bundleEndpoint: {listen: "127.0.0.1:0", profile: https_spiffe}}`
	clusterServer = plainServer + `kubernetesAdmins: {}, dnsNames: {services: true}, publishing: {configMaps: {}},
  clusters: [{name: a, issuer: "https://MOCK", audiences: [a], kubeconfig: kubeconfig, nodeAgents: [a/b]}],
  naming: {clusters: [{name: a}]}, policy: {clusters: [{name: a}], webhook: {listen: "127.0.0.1:0"}},
  linkerd: {listen: "127.0.0.1:0"}, signing: {podCertificates: {signerName: a.example/b}},
  mesh: {clusters: [{name: a}], injection: {listen: "127.0.0.1:0", pod: {image: a, proxyImage: b}}}}`
	plainAgent   = `{server: "MOCK", metrics: "127.0.0.1:0", socket: run/agent.sock, cache: {keyFile: cache.key}, `
	podAgent     = plainAgent + `serverRoots: trusted.pem, tokenFile: token, `
	sidecarAgent = podAgent + `identity: "spiffe://cluster.local/ns/foo/sa/web", labelsFile: labels, gateway: {name: a}}`
	nodeAgent    = podAgent + `trustDomain: cluster.local, node: {stateDir: node},
  broker: {socket: broker.sock, ids: ["spiffe://cluster.local/b"]}}`
	machineAgent = plainAgent + `machine: {stateDir: machine, containerSockets: []}}`
)

var diskKeys = regexp.MustCompile(`^(issuanceLog|(state|keys)(\.\w+)?)$`)

// trialValues returns right and wrong values for a key. nil removes it.
func trialValues(typ reflect.Type, mock string) []any {
	switch typ.Kind() {
	case reflect.Pointer:
		return trialValues(typ.Elem(), mock)
	case reflect.String:
		return []any{
			nil, "a", "no/such", "empty", "garbage", "garbage/below", strings.Repeat("long", 30), "cluster.local",
			"1s", "48h", "always", "127.0.0.1:0", mock, "https://" + mock, "spiffe://other.example/ns/a/sa/b",
		}
	case reflect.Bool:
		return []any{true, false}
	case reflect.Struct, reflect.Map:
		return []any{nil, map[string]any{}, map[string]any{"typo": "a"}}
	case reflect.Slice:
		all := []any{nil}
		for _, value := range trialValues(typ.Elem(), mock) {
			all = append(all, []any{value})
		}
		return all
	}
	return []any{-1, 0, 1, 1000}
}

// withKey sets a path of walkConfig. In a list it changes the first entry.
func withKey(tree any, path string, value any) any {
	if path == "" {
		return value
	}
	if rest, ok := strings.CutPrefix(path, "[]"); ok {
		list, _ := tree.([]any)
		return []any{withKey(append(list, nil)[0], rest, value)}
	}
	path = strings.TrimPrefix(path, ".")
	end := strings.IndexAny(path+".", ".[")
	group, ok := tree.(map[string]any)
	if !ok {
		group = map[string]any{}
	}
	group[path[:end]] = withKey(group[path[:end]], path[end:], value)
	return group
}

// filesOf describes everything below a directory, so that any write shows.
func filesOf(dir string) string {
	var all strings.Builder
	pkitest.Must(0, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		info := pkitest.Must(entry.Info())
		fmt.Fprintln(&all, path, info.Mode(), info.Size(), info.ModTime())
		return err
	}))
	return all.String()
}

var errLeavesTest = errors.New("a default names a path or a port that the test does not own")

// startOnce takes a server or an agent through its start, without the check, and stops it.
func startOnce(ctx context.Context, file string, isAgent bool) (loaded bool, err error) {
	logger := slog.New(slog.DiscardHandler)
	stopped, stop := context.WithCancel(ctx)
	stop()
	if isAgent {
		s, err := agent.Load(file, extensions.Agent())
		if err != nil {
			return false, err
		}
		text := strings.ReplaceAll(string(pkitest.Must(json.Marshal(s.Config))), filepath.Dir(file), ".")
		if strings.Contains(text, `"/`) || s.Metrics == "127.0.0.1:9444" {
			return false, errLeavesTest
		}
		return true, unlessCanceled(agent.Run(stopped, s, logger))
	}
	settings, err := server.Load(file, extensions.Server())
	if err != nil {
		return false, err
	} else if settings.Listen == "127.0.0.1:8443" || settings.Metrics == "127.0.0.1:9443" {
		return false, errLeavesTest
	}
	s, err := server.Open(ctx, settings, logger)
	if err != nil {
		return true, err
	}
	defer s.Close()
	if _, _, err := s.Listen(); err != nil {
		return true, err
	}
	return true, unlessCanceled(s.Run(stopped, nil))
}

func unlessCanceled(err error) error {
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// TestConfigCheckPredictsTheStart changes each key in turn. The ordinary form tries a sample of the changes.
func TestConfigCheckPredictsTheStart(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "") // inCluster must not find a cluster around the test
	for name, config := range map[string]string{
		"disk server": diskServer, "host server": hostServer, "cluster server": clusterServer,
		"sidecar agent": sidecarAgent, "node agent": nodeAgent, "machine agent": machineAgent,
	} {
		t.Run(name, func(t *testing.T) { changeEachKey(t, config, strings.HasSuffix(name, "agent")) })
	}
}

// usesDefault reports whether a change brings in a default that names a path or a port which the test does not own.
func usesDefault(key string, value any) bool {
	_, isGroup := value.(map[string]any)
	keys := "listen metrics socket cache cache.keyFile node node.stateDir machine machine.stateDir broker.socket"
	return (value == nil || isGroup) && slices.Contains(strings.Fields(keys), key)
}

func changeEachKey(t *testing.T, original string, isAgent bool) {
	if original == diskServer && !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	mock := httptest.NewServer(http.NotFoundHandler())
	defer mock.Close()
	address := mock.Listener.Addr().String()
	s := newSite(t, "")
	file := s.path("trial.yaml")
	base := strings.ReplaceAll(original, "MOCK", address)
	s.write("trial.yaml", base)
	s.write("garbage", "{[")
	s.write("labels", `app="web"`)
	s.write("passphrase", "correct horse battery staple")
	s.write("kubeconfig", `{apiVersion: v1, kind: Config, current-context: a, contexts: [{name: a, context: {cluster: a}}],
  clusters: [{name: a, cluster: {server: "`+mock.URL+`"}}]}`)
	oneIn := 60
	typ := reflect.TypeFor[server.Config]()
	check := func(data []byte) (*config.Check, error) {
		return server.Check(t.Context(), data, file, extensions.Server()), server.CheckText(t.Context(), data, "/none/trial.yaml", nil, extensions.Server())
	}
	if isAgent {
		oneIn = 10
		typ = reflect.TypeFor[agent.Config]()
		check = func(data []byte) (*config.Check, error) {
			return agent.Check(data, file, false, extensions.Agent()), agent.Check(data, "/none/trial.yaml", true, extensions.Agent()).Err
		}
		s.sh("mkdir empty; chancery authority init -c server.yaml; cp roots.pem trusted.pem")
	} else {
		s.sh("mkdir empty; chancery authority init -c trial.yaml")
	}
	if original == machineAgent {
		running := s.serve()
		s.sh(`chancery join --state-dir machine "$(chancery join-token create --name db -c server.yaml)"`)
		running.stop()
		if c, _ := check([]byte(base)); !c.OnHost {
			t.Errorf("before the agent's first start: %+v", c)
		}
	}
	pkitest.Must(startOnce(t.Context(), file, isAgent))
	saved := t.TempDir()
	s.sh("cp -a --sparse=always . " + saved)
	usual, _ := check([]byte(base))
	if usual.Err != nil || !usual.OnHost || (len(usual.Skipped) > 0 && original != clusterServer) {
		t.Fatalf("the check of the unchanged config: %+v", usual)
	}

	random := rand.New(rand.NewPCG(1, uint64(len(original))))
	outcomes := map[string]int{}
	walkConfig(typ, "", func(key string, typ reflect.Type) {
		if original == diskServer && !diskKeys.MatchString(key) {
			return
		}
		for _, value := range trialValues(typ, address) {
			sampled := process.Full() || random.IntN(oneIn) == 0
			if !sampled || usesDefault(key, value) {
				continue
			}
			var tree any
			pkitest.Must(0, yaml.Unmarshal([]byte(base), &tree))
			data := pkitest.Must(json.Marshal(withKey(tree, key, value)))
			s.write("trial.yaml", string(data))
			before := filesOf(s.dir)
			c, elsewhere := check(data)
			if after := filesOf(s.dir); after != before {
				t.Fatalf("%s=%v: the check changed the files from\n%s\nto\n%s", key, value, before, after)
			}
			loaded, err := startOnce(t.Context(), file, isAgent)
			switch refusal := errors.Join(c.Err, elsewhere); {
			case errors.Is(err, errLeavesTest):
			case refusal != nil && err == nil:
				t.Errorf("%s=%v starts, but is refused: %v", key, value, refusal)
			case c.Err != nil:
				outcomes["refused"]++
			case err == nil:
				outcomes["started"]++
			case slices.ContainsFunc(c.Skipped, func(x config.Skipped) bool { return !slices.Contains(usual.Skipped, x) }):
				outcomes["skipped, and failed"]++
				t.Logf("%s=%.30v is skipped, and fails: %v", key, value, err)
			default:
				t.Errorf("%s=%v is accepted, but fails: %v", key, value, err)
			}
			if loaded {
				s.sh("find . -mindepth 1 -delete; cp -a " + saved + "/. .")
			}
		}
	})
	t.Log(outcomes)
	if outcomes["refused"] == 0 || outcomes["started"] == 0 {
		t.Error("the changes do not show both outcomes")
	}
}
