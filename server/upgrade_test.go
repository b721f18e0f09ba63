package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/migrate"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/test/simulation/world"
)

func TestAnOldFormatIsMigratedOnceAtTheStart(t *testing.T) {
	t.Parallel()
	for _, format := range []int{3, 8, 13} {
		t.Run(fmt.Sprint(format), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world.World) { testMigrationAtTheStart(w, format) })
		})
	}
}

func testMigrationAtTheStart(w *world.World, format int) {
	t := w.T
	m := newOutageCA(w, 2, "profile: {defaultTTL: 10m, maxTTL: 10m}")
	m.start()
	defer m.Always(m.podsWork)()
	oldRoot := m.activeRoot()
	m.stopReplicas()
	m.Check(replica.Change(t.Context(), m.Database.Direct(), m.sealer, func(d *document.Document) error {
		d.Format = format
		return nil
	}))
	if got := m.document().MigratedFrom; got != format {
		t.Fatalf("the store has format %d; want %d", got, format)
	}

	m.startReplicas()
	m.roll()
	if got := m.document().MigratedFrom; got != 0 {
		t.Errorf("the store still has format %d", got)
	}
	record := fmt.Sprintf("state format %d to %d", format, migrate.Target)
	for i, want := range []int{1, 0} {
		if got := strings.Count(string(must(os.ReadFile(m.Replicas[i].Path("audit.jsonl")))), record); got != want {
			t.Errorf("the audit log of replica %d has %q %d times; want %d", i, record, got, want)
		}
	}

	m.Within(time.Minute, m.issues, m.signsJWTs, m.trustsOnly(oldRoot))
	m.Check(m.rotateAt(0, rotationOf(document.KindRoot)))
	m.Within(time.Hour, m.inPhase(""))
	if m.activeRoot() == oldRoot {
		t.Error("the rotation has kept the root")
	}
	m.Within(time.Minute, m.trustsOnly(m.activeRoot()), m.hasNoFindings)
	m.Within(time.Minute, m.revokes(m.revokeNewLeaf()))
}

func (m *simulatedCA) hasNoFindings() error {
	if all := m.allFindings(); len(all) > 0 {
		return fmt.Errorf("the status has %q", all)
	}
	return nil
}

// revokeNewLeaf revokes a certificate that no pod holds.
func (m *simulatedCA) revokeNewLeaf() *x509.Certificate {
	leaf := must(m.issue(0))
	m.revoke(&chanceryv1.Predicate{Serial: hex.EncodeToString(leaf.SerialNumber.Bytes())})
	return leaf
}

func TestALowerConfiguredFormatDoesNotHoldTheMigration(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCA(w, "ca", 1)
		m.create()
		m.Check(replica.Change(t.Context(), m.Database.Direct(), m.sealer, func(d *document.Document) error {
			d.Format = 12
			return nil
		}))
		m.Config["state"] = fmt.Sprintf("{postgres: {url: %q}, replica: %s, sealingKey: %q, dir: ., format: 12}",
			m.settings(0).State.Postgres.URL, m.Replicas[0].Name, m.SealingKey())
		m.start()
		if got := m.document().MigratedFrom; got != 0 {
			t.Errorf("the store still has format %d", got)
		}
		m.Check(m.hasNoFindings())
		change := must(m.servers[0].formats.Change(t.Context(), new(adminv1.ChangeFormatRequest)))
		if change.GetFrom() != migrate.Target || change.GetTo() != document.NewestFormat {
			t.Errorf("`state upgrade` reports %v", change)
		}
	})
}

func TestInitAuditsTheMigrationWhenItAddsAnIssuanceLog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := configIn(t, dir, "issuanceLog: ''\n")
	must(0, Init(t.Context(), s, t.Output()))
	stored := must(s.Storage.OpenState(t.Context()))
	must(0, replica.Change(t.Context(), stored.Store, stored.Sealer, func(d *document.Document) error {
		d.Format = 13
		return nil
	}))
	stored.Store.Close()

	s = configIn(t, dir, "issuanceLog: log\n")
	checkRefusal(t, Init(t.Context(), s, t.Output()), "has been created")
	must(0, openAndClose(t, s))
	if n := strings.Count(string(must(os.ReadFile(s.AuditLog))), "state format 13 to"); n != 1 {
		t.Errorf("the audit log has %d records of the migration; want 1", n)
	}
}

// unsupportedAgents returns the findings agent.unsupported in the status of the first replica.
func (m *simulatedCA) unsupportedAgents() (all []health.Finding) {
	m.Replicas[0].Do(func() {
		all = health.Judge(must(status.StateOf(must(m.servers[0].report.Status("test")))))
	})
	return slices.DeleteFunc(all, func(f health.Finding) bool { return f.ID != "agent.unsupported" })
}

// dialPeer connects to another CA with a certificate. Unlike a server, it does not check the other side.
func (s *simulatedCA) dialPeer(peer *simulatedCA, cert tls.Certificate) *grpc.ClientConn {
	return must(grpc.NewClient("passthrough:///"+peer.Replicas[0].Server(),
		grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
			return s.visitor.Dial(ctx, "tcp", to)
		}),
		grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{cert},
		}))))
}

// syncAsOldAgent opens a stream as an agent of 0.8.0 does, and again after that agent's longest backoff.
func (m *simulatedCA) syncAsOldAgent(ctx context.Context) error {
	for {
		conn := m.dialPeer(m, tls.Certificate{})
		token := "Bearer " + m.Token("foo/outdated", "outdated-0")
		stream, err := chanceryv1.NewIssuanceClient(conn).Sync(metadata.AppendToOutgoingContext(ctx, "authorization", token))
		if err == nil {
			err = stream.Send(&chanceryv1.SyncRequest{Release: "0.8.0"})
		}
		for err == nil {
			_, err = stream.Recv()
		}
		conn.Close()
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(90 * time.Second):
		}
	}
}

func TestStatusIsCriticalWhileAnUnsupportedAgentRuns(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newOutageCA(w, 1)
		m.start()
		namesNone := func() error {
			if all := m.unsupportedAgents(); len(all) > 0 {
				return fmt.Errorf("the status has %v", all)
			}
			return nil
		}
		namesIt := func() error {
			all := m.unsupportedAgents()
			if len(all) != 1 || all[0].Severity != health.Critical || !strings.Contains(all[0].Problem, "outdated") {
				return fmt.Errorf("the status has %v", all)
			} else if strings.Contains(all[0].Problem, "web") {
				return errors.New("the status also names a current agent: " + all[0].Problem)
			}
			return nil
		}

		t.Log("a current agent starts, and reconnects")
		m.startPod("api")
		m.Throughout(time.Now().Add(time.Minute), namesNone)
		m.roll()
		m.Throughout(time.Now().Add(35*time.Minute), namesNone) // longer than a stream lasts

		t.Log("an agent of 0.8.0 keeps trying")
		stop := m.Background(m.syncAsOldAgent)
		m.Within(10*time.Second, namesIt)
		m.Throughout(time.Now().Add(30*time.Minute), namesIt)
		m.roll()
		m.Within(2*time.Minute, namesIt)

		t.Log("the survey tells it from an agent that is missing")
		absent := must(m.servers[0].agentHealth.SurveyAgents(t.Context(), nil)).GetAbsent()
		if len(absent) != 1 || !strings.Contains(absent[0].GetName(), "outdated") || absent[0].GetRejection() == "" {
			t.Errorf("the absent agents are %v", absent)
		}

		t.Log("`why` learns of it only for its own pod")
		for pod, want := range map[string]bool{"outdated": true, "api": false} {
			refusals := m.servers[0].distributor.Agents().Refusals.Matching(func(a hub.Agent) bool { return strings.HasSuffix(a.ID, pod) })
			if (len(refusals) == 1) != want {
				t.Errorf("the refusals of %s are %v", pod, refusals)
			}
		}

		t.Log("a revocation does not count as delivered to it")
		list := must(m.servers[0].distributor.Admin.ListRevocations(m.asAdmin(), nil))
		if list.GetAgents() != list.GetAcknowledged()+1 || !strings.Contains(fmt.Sprint(list.GetNotEnforcing()), "outdated") {
			t.Errorf("the revocations are listed as %v", list)
		}

		t.Log("it stops")
		stop()
		m.Within(3*time.Minute, namesNone, m.hasNoFindings)
		m.Throughout(time.Now().Add(5*time.Minute), namesNone)
	})
}

// recordedMesh takes the mesh's groups as they are written. In mesh/meshserver, the test of the same name shows that
// the real ones encode alike.
type recordedMesh struct {
	Policy map[string]any `json:"policy,omitempty"`
	Mesh   map[string]any `json:"mesh,omitempty"`
}

func (recordedMesh) NewConfig() ExtensionConfig { return new(recordedMesh) }
func (recordedMesh) Paths() []*string           { return nil }

func (recordedMesh) Parse(ParseEnv, *Needs) (ExtensionSettings, error) { return nil, nil }

// Replicas of two releases compare these during an upgrade, so an equal config must give the digests of 0.9.0.
func TestDigestsMatchTheLastRelease(t *testing.T) {
	const base = "trustDomain: td\nstate: {sqlite: s/db, sealingKey: k/key}\nauditLog: audit\n"
	const nobody = "admins=e3b0c44298fc1c14 viewers=e3b0c44298fc1c14 scopes=e3b0c44298fc1c14 federation=e3b0c44298fc1c14"
	for config, want := range map[string]string{
		"":                     "OAXgROjW 8zCkWjoR GQDUV9Wa " + nobody,
		"jwt: {audiences: []}": "/JPiX+oN OAXgROjW 8zCkWjoR GQDUV9Wa " + nobody,
		`admins: [spiffe://td/admin/a]
viewers: [spiffe://td/admin/v]
adminListen: ':8445'
scopes: [{name: team, idPaths: [/team]}]
clusters: [{name: c, inCluster: true, issuer: 'https://i', audiences: [a], nodeAgents: [ns/agent]}]
federation: [{trustDomain: peer, url: 'https://peer/bundle', profile: https_web}]
profile: {defaultTTL: 2h, idPaths: [/ns/*, /team/*]}
rotation: {readers: 3s, crossSign: false}
machines: {purgeAfter: 30d}
jwt: {ttl: 2m, audiences: [{name: billing, ttl: 1m}]}
policy: {files: [p], clusters: [{name: c}]}
mesh: {clusters: [{name: c}], passthrough: false, ztunnel: {singleCluster: true}}`: "634WKiau jOMgk5IO " +
			"/JPY3K/c OAXgROjW VwnX57qT 0wy9vyvb 8zCkWjoR gjQqiATF GQD31Kpg IkYku089 " +
			"admins=3defe132a55494e9 viewers=cc901885edd6c330 scopes=67584c0f0286ac73 federation=b7216580e29672c1",
	} {
		s := must(parseConfig([]byte(base+config), "/etc/server.yaml", []Extension{recordedMesh{}}))
		_, facts := (&sharedConfig{current: func() *Settings { return s }}).own()
		if got := facts.Rules + strings.Join(sharedDigests(s), " "); got != want {
			t.Errorf("the digests of\n%s\nare %q; want %q", config, got, want)
		}
	}
}
