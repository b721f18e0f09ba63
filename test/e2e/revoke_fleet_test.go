package e2e

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/serials"
	"github.com/chancery-project/chancery/test/process"
)

// One replica has issued 200,000 certificates. Another revokes them all, and then one client, which only the full CRL
// lists. Envoy refuses that client, and an agent of the last release keeps accepting updates.
func TestD13RevokeAFleet(t *testing.T) {
	if !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	const certificates = 200_000
	Tool(t, "envoy")
	k := SharedKube(t)
	stores := map[string]func(*testing.T) *sharedStore{"postgres": postgresStore, "kubernetes": kubernetesStore}
	for name, start := range stores {
		t.Run(name, func(t *testing.T) {
			f := newServerFleet(t, k, start(t))
			ns := k.Namespace(t, "fleet")
			issuing := f.servers[0]
			m := &revokeMesh{t: t, k: k, server: f.servers[1]}
			first := (&revokeMesh{t: t, k: k, server: issuing}).member(ns, "first", "node-a")
			leaf := first.leaf()
			first.agent.Kill()
			issuing.Kill()
			seedLog(t, filepath.Join(issuing.Dir, "log"), certificates, leaf.SerialNumber.Bytes(), leaf.AuthorityKeyId,
				func(i int) string { return fmt.Sprintf("spiffe://%s/ns/a/sa/b%d", trustDomain, i%10_000) })
			time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second)))
			before := time.Now().UTC().Format(time.RFC3339)
			issuing.Start(t)
			issuing.WaitReady(t)

			m.api = m.member(ns, "api", "node-a")
			m.inbound = StartServerEnvoy(t,
				EnvoyConfig{Name: "inbound", SDSSocket: m.api.agent.Socket, Upstream: StartEcho(t)})
			m.inbound.WaitReady(t)
			good := m.client(ns, "good")
			bad := m.client(ns, "bad")
			old := m.member(ns, "old", "node-a").agent
			old.Kill()
			old.binary = releasedBinary(t)
			old.Start(t)

			revoke := func(want int, args ...string) {
				stdout, stderr, err := Run(t, "", append([]string{"revoke", "-c", m.server.Config}, args...)...)
				t.Logf("%.600s%s%v", stdout, stderr, err) // incomplete while a log is searched
				Eventually(t, 5*time.Minute, "all certificates are on the agents' CRLs", func() error {
					got := fmt.Sprint(m.server.Metric(t, "chancery_ca_crl_"), m.server.Metric(t, "chancery_csr_agents"))
					for _, line := range []string{
						fmt.Sprint("entries ", want, " "), "failing 0", "chancery_csr_agents 4", "behind 0",
					} {
						if !strings.Contains(got, line) {
							return fmt.Errorf("%q is not in %s", line, got)
						}
					}
					return nil
				})
			}
			revoke(certificates+1, "--issued-before", before)
			revoke(certificates+2, bad.id)
			Eventually(t, 5*time.Minute, "the revoked client is refused, and the other is not", func() error {
				if _, err := Request(bad.envoy.Listen, true); err == nil {
					return fmt.Errorf("%s is let in", bad.id)
				}
				_, err := Request(good.envoy.Listen, true)
				return err
			})
			bad.waitRefused()
			if list := m.revoke("list"); strings.Contains(list, "no room") || strings.Contains(list, "refused") {
				t.Error(list)
			}
			for i, s := range f.servers {
				t.Logf("server %d: %q %q", i, s.Metric(t, "process_resident_memory"),
					s.Metric(t, "chancery_capacity_used{name=\"revo"))
			}
		})
	}
}

// seedLog adds intents to a stopped server's issuance log, with the log ID of a serial.
func seedLog(t *testing.T, dir string, n int, serial, issuer []byte, identity func(int) string) {
	t.Helper()
	log, err := issuelog.Open(issuelog.Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	sequence := serials.New(log.SerialKey())
	next := make([]byte, 20)
	binary.BigEndian.PutUint32(next, binary.BigEndian.Uint32(serial))
	for i := 0; i < n && err == nil; {
		records := make([]audit.Record, min(1000, n-i))
		for j := range records {
			sequence.Next(next[4:])
			records[j] = audit.Record{
				Time: time.Now(), Event: audit.Intent, Serial: hex.EncodeToString(next), Profile: "workload",
				SPIFFEID: identity(i),
				Issuer:   hex.EncodeToString(issuer),
				NotAfter: new(time.Now().Add(time.Hour + time.Duration(i)*200*time.Millisecond)),
			}
			i++
		}
		if err = log.Write(records); err == nil && i%50_000 == 0 {
			err = log.Sequence()
		}
	}
	if closeErr := log.Close(); err != nil || closeErr != nil {
		t.Fatal(err, closeErr)
	}
}
