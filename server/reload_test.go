package server

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// edit replaces a text in the config file, or appends one.
func (c *federatedCA) edit(old, text string) {
	config := string(must(os.ReadFile(c.state.settings.file)))
	if old == "" {
		config += text
	} else {
		config = strings.Replace(config, old, text, 1)
	}
	must(0, os.WriteFile(c.state.settings.file, []byte(config), 0o600))
}

func (c *federatedCA) wantDrift(pattern string) {
	c.t.Helper()
	got := ""
	for _, p := range must(c.report.Status("test")).GetProblems() {
		if strings.HasPrefix(p.Id, "config.") {
			got += p.Id + " " + p.Text + "|"
		}
	}
	if !regexp.MustCompile("^" + pattern + "$").MatchString(got) {
		c.t.Errorf("the findings are %q, want %q", got, pattern)
	}
}

func TestReloadAppliesRolesAndEndsStreams(t *testing.T) {
	t.Parallel()
	c := startFederated(t, t.TempDir(), "cluster.local", "")
	c.await("revocations are loaded", func() bool {
		_, sure := c.distributor.Revoked().Certificate(c.state.own().Leaf())
		return sure
	})
	c.edit("", "admins: ["+alice+"]\nviewers: ["+victor+"]\n"+teamScopes)
	c.wantDrift(`config.unapplied .*a reload: admins, scopes, viewers\|`)
	must(0, c.Reloader.Reload()) // it also opens the listener
	named := `\"admins\":{\"added\":[\"` + alice + `\"],\"removed\":[]}`
	if log := string(must(os.ReadFile(c.state.settings.AuditLog))); strings.Count(log, named) != 2 {
		t.Errorf("the intent and the outcome do not both name the new admin:\n%s", log)
	}
	c.wantDrift("")
	var streams []grpc.ClientStream
	for id, role := range map[string]string{alice: " admin", victor: " viewer"} {
		conn := c.dial(c.valid(id))
		for _, method := range []string{adminv1.Operator_CopyLog_FullMethodName, adminv1.Relay_Call_FullMethodName} {
			desc := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true} // the request is never sent
			streams = append(streams, must(conn.NewStream(t.Context(), desc, method)))
		}
		for range 10 { // they follow the streams on their connection
			c.wantCaller(conn, id+role)
		}
	}
	c.edit(alice, "")
	c.edit(victor, "")
	c.edit(sam, victor)
	c.edit("machines: [team-*]", "machines: [new-*]")
	must(0, c.Reloader.Reload())
	for _, stream := range streams {
		if err := stream.RecvMsg(new(emptypb.Empty)); status.Code(err) != codes.PermissionDenied {
			t.Errorf("an open stream ended with %v", err)
		}
	}
	machines := adminv1.NewMachinesClient(c.dial(c.valid(victor)))
	for name, want := range map[string]codes.Code{"new-1": codes.OK, "team-1": codes.PermissionDenied} {
		_, err := machines.CreateJoinToken(t.Context(), &adminv1.CreateJoinTokenRequest{Name: name, Ttl: anHour})
		if status.Code(err) != want {
			t.Errorf("a token for %s: %v", name, err)
		}
	}
	if got := c.audited(func(r audit.Record) bool { return strings.HasPrefix(r.Detail, "config reload") }); len(got) != 2 {
		t.Errorf("the audit log has %+v", got)
	}
}

func TestReloadAppliesAllOrNothing(t *testing.T) {
	t.Parallel()
	c := startFederated(t, t.TempDir(), "cluster.local", "")
	for more, want := range map[string]string{
		"admin: []":                   `config.invalid .*admin.*`,
		"brokers: [no]":               `config.invalid .*brokers\[0\].*`,
		"adminListen: 192.0.2.1:8445": `config.invalid .*cannot listen on 192.0.2.1.*`,

		"profile: {defaultTTL: 30h, maxTTL: 48h}": `.*reload: admins, profile.defaultTTL; .*need a restart.*\|.*restart: profile.maxTTL\|`,
	} {
		text := "admins: [" + alice + "]\n" + more + "\n"
		c.edit("", text)
		if err := c.Reloader.Reload(); err == nil || c.state.current.Load() != c.state.settings {
			t.Errorf("%s: the reload returned %v", more, err)
		}
		c.wantDrift(want)
		c.edit(text, "# A comment is no change.\n")
		c.wantDrift("")
	}
	refused := func(r audit.Record) bool { return r.Action == "ReloadConfig" && r.Outcome == "failed" }
	if got := c.audited(refused); len(got) != 4 {
		t.Errorf("the audit log has these refusals: %+v", got)
	}
	c.edit("", "jwt: {}\nprofile: {defaultTTL: 2h, backdate: 0s}\n")
	must(0, c.Reloader.Reload())
	c.wantDrift(`config.unapplied has changes that need a restart: jwt, profile.backdate\|`)
	must(0, os.WriteFile(c.state.settings.file, c.state.settings.source, 0o600))
	c.wantDrift(`config.unapplied has changes that need a reload: profile.defaultTTL\|`)
}

func TestReloadAddsAndRemovesAPeer(t *testing.T) {
	t.Parallel()
	address := process.FreeAddr(t)
	east := startFederated(t, t.TempDir(), "east.example", endpointAt(address))
	c := startFederated(t, t.TempDir(), "west.example", "")
	entry := "federation: [" + fetches("east.example", address, "bundleKey: '"+east.bundleOf("east.example").Pin+"'") + "]"
	c.edit("", entry)
	must(0, c.Reloader.Reload())
	c.await("the bundle is fetched", func() bool { return len(c.state.authority.Document().Federated) == 1 })
	c.edit(entry, "")
	must(0, c.Reloader.Reload())
	c.await("the bundle is dropped", func() bool { return len(c.state.authority.Document().Federated) == 0 })
}

func TestReloadAppliesLifetimes(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCA(w, "main", 3)
		m.create()
		m.startReplicas()
		m.configure("profile: {defaultTTL: 12h}", "lifetimes: {root: 1000h, issuer: 100h}")
		for i, r := range m.Replicas {
			r.WriteConfig()
			m.Check(m.on(i, m.servers[i].Reloader.Reload))
		}
		m.Check(m.rotateAt(0, rotationOf(document.KindRoot)))
		time.Sleep(5 * time.Minute)
		root := must(must(m.document().Active(m.domain(), document.KindRoot)).Certificates())[0]
		for want, expiry := range map[time.Duration]time.Time{
			12 * time.Hour: must(m.issue(0)).NotAfter, 100 * time.Hour: m.issuerExpiry(), 1000 * time.Hour: root.NotAfter,
		} {
			if got := time.Until(expiry).Round(time.Hour); got != want {
				t.Errorf("a lifetime is %s, want %s", got, want)
			}
		}
	})
}

func TestAnAdminWhoStaysAtOneReplicaIsAFinding(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCA(w, "main", 3, "admins: ["+alice+", "+victor+", "+sam+"]")
		m.create()
		m.startReplicas()
		for i, want := range []string{"admins at replica main-1; admins at replica main-2", ": admins at replica main-2", ""} {
			m.configure("admins: [" + []string{alice + ", " + sam, sam + ", " + alice}[i%2] + "]")
			m.Replicas[i].WriteConfig()
			m.Check(m.on(i, m.servers[i].Reloader.Reload))
			time.Sleep(health.Grace("config.differs") - time.Minute)
			m.hasOnly("config.differs", "") // a rollout may be under way
			time.Sleep(2 * time.Minute)
			if got := strings.Join(m.findings(0, "config."), ""); !strings.HasSuffix(got, want) || (want == "" && got != "") {
				t.Errorf("after %d reloads: %q", i+1, got)
			}
		}
	})
}

func TestAChangedConfigMapWaitsForTheRollout(t *testing.T) {
	t.Parallel()
	c := startFederated(t, t.TempDir(), "cluster.local", "")
	must(0, os.Symlink(".", filepath.Join(filepath.Dir(c.state.settings.file), "..data")))
	c.edit("", "auditStdout: true\n")
	c.wantDrift("")
	if pending := health.Pending(must(c.examiner.healthState())); someLine(pending, "need a restart: auditStdout") != nil {
		t.Errorf("the change is not pending: %q", pending)
	}
	long := time.Now().Add(-health.Grace("config.unapplied"))
	must(0, os.Chtimes(c.state.settings.file, long, long))
	c.wantDrift(`config.unapplied has changes that need a restart: auditStdout\|`)
}
