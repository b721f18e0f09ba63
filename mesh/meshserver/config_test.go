package meshserver

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/diagnose/doctor"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/test/simulation/world"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const baseConfig = "trustDomain: td\nstate: {sqlite: db, sealingKey: key}\nauditLog: audit\n"

// The server's tests of replicas' digests list these keys too.
func TestKeys(t *testing.T) {
	keys := strings.Join(config.Keys(server.NewConfig([]server.Extension{Extension{}})), " ")
	if !strings.Contains(keys, " naming policy mesh linkerd jwt ") {
		t.Errorf("the keys are %s", keys)
	}
}

// Package server has the digests of these groups as they are written. Decoding must not add or drop a value.
func TestDigestsMatchTheLastRelease(t *testing.T) {
	c := new(Config)
	must(0, config.Decode([]byte("policy: {files: [p], clusters: [{name: c}]}\n"+
		"mesh: {clusters: [{name: c}], passthrough: false, ztunnel: {singleCluster: true}}"), c))
	const want = `{"mesh":{"clusters":[{"name":"c"}],"passthrough":false,"ztunnel":{"singleCluster":true}},` +
		`"policy":{"clusters":[{"name":"c"}],"files":["p"]}}`
	if got := string(must(json.Marshal(config.Tree(c)))); got != want {
		t.Errorf("got %s", got)
	}
}

func TestWhatIsNotConfiguredRefusesItsRPCs(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		s := newCA(w, "ca", 1)
		s.create()
		s.run()
		_, policies := ask(s, chanceryv1.NewAdminClient, chanceryv1.AdminClient.ListPolicies, nil)
		_, mesh := ask(s, chanceryv1.NewMeshClient, chanceryv1.MeshClient.GetMeshStatus, nil)
		_, call := ask(s, adminv1.NewTrafficClient, adminv1.TrafficClient.DescribeCall, nil)
		for err, key := range map[error]string{policies: "`policy`", mesh: "`mesh`", call: "`mesh`"} {
			if status.Code(err) != codes.FailedPrecondition || !strings.HasSuffix(err.Error(), "config has no "+key) {
				t.Errorf("got %v, want an error about %s", err, key)
			}
		}
		if p := s.status().Policies; p != nil {
			t.Errorf("the status has the policies %+v", p)
		}
	})
}

// configuredFiles has a config for each file that the mesh reads, and the prefix of the finding for a broken one.
var configuredFiles = map[string]struct{ config, finding string }{
	"policy.files":      {"policy: {files: [FILE]}", "policy."},
	"policy.meshConfig": {"policy: {files: [EMPTY], meshConfig: FILE}", "policy."},
	"mesh.files":        {"mesh: {files: [FILE]}", "mesh."},
	"policy.jwks.roots": {"policy: {files: [EMPTY], jwks: {roots: FILE}}", "file.invalid"},
}

func TestEveryConfiguredFileIsListed(t *testing.T) {
	c := new(Config)
	fields := map[string]reflect.Value{}
	fillStrings(reflect.ValueOf(c).Elem(), "", fields)
	must(0, config.Absolute("/etc/server.yaml", c.Paths()...))
	for key, field := range fields {
		isPath := strings.HasPrefix(field.String(), "/etc/")
		if _, listed := configuredFiles[key]; isPath != listed {
			t.Errorf("%s is a path: %t, and in configuredFiles: %t", key, isPath, listed)
		}
	}
}

// fillStrings sets every string below v, and collects them by their config keys.
func fillStrings(v reflect.Value, key string, all map[string]reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString("x")
		all[strings.TrimPrefix(key, ".")] = v
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillStrings(v.Elem(), key, all)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillStrings(v.Index(0), key, all)
	case reflect.Struct:
		for f, field := range v.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if f.IsExported() {
				fillStrings(field, strings.TrimSuffix(key+"."+name, "."), all)
			}
		}
	}
}

// A broken file that a running server tolerates must not prevent a restart either.
func TestBrokenFiles(t *testing.T) {
	for key, f := range configuredFiles {
		t.Run(key, func(t *testing.T) {
			t.Parallel()
			inWorld(t, func(t *testing.T, w *world.World) {
				s := newCA(w, "ca", 1)
				s.create()
				r := s.Replicas[0]
				valid := "# nothing\n"
				if key == "policy.jwks.roots" {
					valid = pkitest.PEM(pkitest.New(t, "company", nil))
				}
				s.configure(strings.NewReplacer("FILE", r.Write("file", valid), "EMPTY", r.Write("empty", "# nothing\n")).Replace(f.config))
				s.run()
				issues := func() {
					pod := s.NewPod(fmt.Sprint("pod-", time.Now().Unix()), "foo/web")
					pod.Start()
					s.Within(2*time.Minute, func() error { return world.AcceptEachOther(pod.Workloads...) })
				}
				for _, damage := range []func(){
					func() { r.Write("file", "\x00damaged: [\nfile\n") },
					func() { s.Check(os.Remove(r.Path("file"))) },
				} {
					damage()
					time.Sleep(filesRead)
					issues()
					s.startReplica(0)
					time.Sleep(time.Second)
					issues()
					s.Within(2*time.Minute, func() error {
						if len(s.findings(f.finding)) == 0 {
							return fmt.Errorf("the findings %q lack %s", s.findings(""), f.finding)
						}
						return nil
					})
				}
			})
		})
	}
}

func TestDoctorChecksThePolicyFilesOfAStoppedServer(t *testing.T) {
	dir := t.TempDir()
	extensions := []server.Extension{Extension{}}
	write := func(name, text string) string {
		must(0, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	file := write("server.yaml", baseConfig+"policy: {files: [policies, more.yaml], jwks: {roots: extra.pem}}\n")
	must(0, server.Init(t.Context(), must(server.Load(file, extensions)), io.Discard))
	expect := func(step string, want ...string) {
		t.Helper()
		var got []string
		for _, f := range must(doctor.Examine(t.Context(), file, true, extensions, nil)).Findings {
			if strings.HasPrefix(f.ID, "file.") && (strings.HasPrefix(f.Subject, "policies") || f.Subject == "policy.jwks.roots") {
				got = append(got, string(f.Severity)+" "+f.ID)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", step, got, want)
		}
	}
	write("more.yaml", "")
	expect("missing", "critical file.unreadable", "warning file.invalid")
	must(0, os.Mkdir(filepath.Join(dir, "policies"), 0o755))
	write("extra.pem", "no certificate")
	expect("damaged roots", "warning file.invalid")
	write("extra.pem", string(must(os.ReadFile(filepath.Join(dir, "roots.pem")))))
	expect("valid")
	must(0, os.Chmod(filepath.Join(dir, "policies"), 0o777))
	expect("policies that others can write", "warning file.writable")
}
