package server

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/test/simulation/world"
)

// hasOnly checks that the first replica has one finding with an ID and a text, or none if the text is empty.
func (m *simulatedCA) hasOnly(id, text string) {
	m.T.Helper()
	if got := m.findings(0, id); len(got) != min(1, len(text)) || !strings.Contains(fmt.Sprint(got), text) {
		m.T.Errorf("the findings %s are %q, want %q", id, got, text)
	}
}

func TestRulesThatDifferAfterARolloutAreAFinding(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCA(w, "main", 2)
		m.create()
		m.startReplicas()
		m.configure(`profile: {idPaths: ["/shop/*"]}`, "brokers: [spiffe://cluster.local/broker]")
		time.Sleep(health.Grace("config.differs") / 2)
		m.startReplica(1)
		time.Sleep(health.Grace("config.differs") - time.Minute)
		m.hasOnly("config.differs", "")
		time.Sleep(2 * time.Minute)
		m.hasOnly("config.differs", ": brokers at replica main-1; profile at replica main-1")
		m.startReplica(0)
		time.Sleep(health.Grace("config.differs") + time.Minute)
		m.hasOnly("config.differs", "")
	})
}

func TestOnlyRulesAreCompared(t *testing.T) {
	rules := func(host, more string) map[string]any {
		const base = "trustDomain: td\nstate: {sqlite: s/db, sealingKey: k/key}\nauditLog: audit\n"
		return sharedRules(must(parseConfig([]byte(base+more), "/"+host+"/server.yaml", []Extension{testExtension{}})))
	}
	const files = "layer: {files: [p]}\nclusters: [{name: c, issuer: 'https://i', audiences: [a], jwksFile: j}]"
	for _, c := range [][3]string{
		{files, files, ""},
		{"", "listen: 10.0.0.1:1\nserverNames: [b]\nauditStdout: true\nmachines: {servers: ['b:1']}", ""},
		{"", "lifetimes: {issuer: 168h}\nminTLSVersion: '1.3'", ""},
		{"jwt: {ttl: 120s}\nprofile: {idPaths: [/a, /b]}", "jwt: {ttl: 2m}\nprofile: {idPaths: [/b, /a]}", ""},
		{"", "jwt: {}", "jwt"},
		{"layer: {mode: a}", "layer: {mode: b}", "layer"},
		{"machines: {purgeAfter: 48h}", "", "machines"},
		{files, strings.Replace(files, "[a]", "[b]", 1), "clusters"},
	} {
		var digests []string
		for key, value := range rules("b", c[1]) {
			_, digest := ruleDigest(key, value)
			digests = append(digests, digest)
		}
		if got := strings.Join(differingRules(NewConfig([]Extension{testExtension{}}), rules("a", c[0]), digests), " "); got != c[2] {
			t.Errorf("%q: %q differ", c, got)
		}
	}
}

func TestAllRulesFitAStatusRecord(t *testing.T) {
	facts := replicaFacts{Changed: time.Now().Unix(), Backup: time.Time{}.Unix()}
	names := map[string]bool{}
	for _, key := range append(config.Keys(new(Config)), "policy", "mesh", "linkerd") { // see mesh/meshserver's TestKeys
		name, digest := ruleDigest(key, true)
		if names[name] {
			t.Errorf("%s has the name of another key", key)
		}
		names[name] = true
		if !slices.Contains(uncompared, key) {
			facts.Rules += digest + " "
		}
	}
	if data := must(json.Marshal(facts)); len(data) > statusrecord.MaxWhy {
		t.Errorf("%d bytes", len(data))
	}
}

func TestStoppedBackupsAreAFinding(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCA(w, "main", 2)
		m.create()
		s := m.settings(0)
		for range 20 {
			s.Backups.RecordBackup(nil)
			time.Sleep(15 * time.Minute)
		}
		time.Sleep(minBackupPause)
		m.startReplicas()
		const id, stopped = "backup.stopped", "have stopped"
		m.hasOnly(id, stopped)
		s.Backups.RecordBackup(nil)
		m.hasOnly(id, "")
		for _, c := range []struct {
			hoursAgo []time.Duration
			want     string
		}{
			{[]time.Duration{190}, ""},
			{[]time.Duration{216}, stopped},
			{[]time.Duration{1900, 1899, 1850, 700, 690}, ""}, // by hand
			{[]time.Duration{704, 536, 368, 200}, ""},         // weekly
			{[]time.Duration{804, 636, 468, 300}, stopped},
			{[]time.Duration{238, 166, 142, 118, 94, 70}, ""}, // on working days
			{[]time.Duration{28, 27, 26, 25}, ""},
			{[]time.Duration{30, 29, 28, 27}, stopped},
		} {
			w.Check(os.Remove(s.Backups.timesFile))
			m.hasOnly(id, "")
			var times []time.Time
			for _, n := range c.hoursAgo {
				times = append(times, time.Now().Add(-n*time.Hour))
			}
			w.Check(os.WriteFile(s.Backups.timesFile, must(json.Marshal(times)), 0o600))
			m.hasOnly(id, c.want)
		}
		moved := m.settings(1).Backups.lastFile
		w.Check(os.WriteFile(moved, nil, 0o600))
		w.Check(os.Chtimes(moved, time.Now(), time.Now()))
		time.Sleep(2 * statusrecord.HeartbeatInterval)
		m.hasOnly(id, "")
	})
}

func TestALastingFailureInTheBackgroundIsAFinding(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := newCA(w, "main", 1)
		m.create()
		roots := m.settings(0).Storage.RootsFile()
		w.Check(os.Remove(roots))
		w.Check(os.Mkdir(roots, 0o700))
		m.startReplicas()
		keys := m.settings(0).Clusters[0].JWKSFile
		w.Check(os.Rename(keys, keys+".away"))
		time.Sleep(4 * time.Minute)
		m.hasOnly("task.failing", "")
		time.Sleep(2 * time.Minute)
		m.hasOnly("task.failing", "cannot update the roots file")
		m.hasOnly("task.failing", "cannot reload the token keys")
		w.Check(os.Rename(keys+".away", keys))
		w.Check(os.Remove(roots))
		time.Sleep(15 * time.Second)
		m.hasOnly("task.failing", "")
	})
}

func TestAnUnansweringReplicaIsAFindingOnceItMissesAHeartbeat(t *testing.T) {
	t.Parallel()
	inWorld(t, func(t *testing.T, w *world.World) {
		m := threeReplicas(w)
		survey := func() (findings, told string) {
			m.Replicas[0].Do(func() {
				ctx := notice.With(t.Context(), "", func(text string) { told += text })
				r := must(status.Survey(ctx, m.Replicas[0].AdminSocket(), nil))
				findings = fmt.Sprint(r.Findings, r.Unknown)
			})
			return findings, told
		}
		ip := m.Replicas[2].Addr.String()
		m.servers[2].state.statusRecords.SetAddresses([]string{ip + ":1", ip + ":2"}) // as behind NAT
		for range 20 {
			time.Sleep(7 * time.Second)
			if findings, _ := survey(); strings.Contains(findings, "replica.") {
				t.Fatal(findings)
			}
		}
		m.Replicas[2].Stop()
		time.Sleep(80 * time.Second)
		findings, told := survey()
		if !strings.Contains(findings, "replica.unreachable") || strings.Contains(findings+told, "--admin") {
			t.Error(findings, told)
		}
		if strings.Count(told, "refused") != 2 {
			t.Errorf("not every address is explained: %s", told)
		}
	})
}
