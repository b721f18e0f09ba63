package compat

import (
	"fmt"
	"log/slog"
	"math"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// statusRecord covers the reserved entries of a status record: the programs of a replica's consumers, the siblings whose
// CRLs it has, and its trust domain for ztunnels.
func (u upgrade) statusRecord(crash bool) {
	old := u.old
	serverKeys, _ := u.holdCeremony()
	old.write("mesh.yaml", "")
	old.configureServer("server", sqlite,
		fmt.Sprintf("%s, mesh: {files: [mesh.yaml], ztunnel: {trustDomain: %s}}", serverKeys, parts.TrustDomain))
	old.configureSidecar("agent", "")
	old.run("authority init" + c)
	server := old.startServer()
	agent := old.start("agent", "agent", "/readyz")
	old.run("svid fetch --socket agent.sock --write tls --verifier openssl/3.5")
	var e board.Evidence
	old.eventually("the record has every reserved entry", func() (_ string, err error) {
		if e, err = old.evidence(); err == nil && (e.SiblingCRLs == "" || e.ZtunnelDomain != parts.TrustDomain) {
			err = fmt.Errorf("it has %+v", e)
		}
		return fmt.Sprint(e.Verifiers), err
	}, "{openssl/3.5 1 [")
	for _, entry := range e.Sample {
		if entry.Consumer > math.MaxUint64-2*board.MaxVerifiers {
			u.Errorf("the reserved entry %+v is taken for a consumer", entry)
		}
	}
	if u.since(crossRelease) {
		old.eventually("the record counts the unverified consumer", func() (string, error) {
			e, err := old.evidence()
			return e.Unverified, err
		}, "/sa/web")
	}
	var sockets []string
	if crash {
		server.Kill()
		sockets = []string{"admin.sock"}
	} else {
		old.stop(agent, server)
	}
	old.stop(agent)
	last, err := old.record()
	check(u.T, err)
	old.equal("whether the record shows an orderly stop", fmt.Sprint(last.Stopped()),
		fmt.Sprint(!crash && u.since(crossRelease)))
	u.handOver(slices.Concat(sockets, u.addedBy(undoRelease, "issuer.sealed"), []string{
		"made/*.pem", "ceremony.jsonl", "sibling-*.pem", "agent.sock.consumers.writers", "tls/*", "tls/*/*",
		"mesh-objects.json",
	})...)
}

// replicas covers the addresses, config digests and facts in the status records of a shared store, in both directions.
func (u upgrade) replicas() {
	const keys = "scopes: [{name: pay, idPaths: [/ns/pay]}, {name: shop, idPaths: [/shop], groups: [shop]}]"
	old := u.old
	now := u.now
	shared := postgresStore(u.T)
	now.listen = process.FreeAddr(u)
	old.configureServer("server", "replica: a, "+shared, keys)
	now.configureServer("b/server", "replica: b, "+shared, keys)
	now.replace("b/server.yaml", "name: pay", "name: pay, mint: true")
	old.run("authority init" + c)
	released := old.startServer()
	current := now.start("server", "b/server", "/readyz")
	sides := map[string]site{c: old, " -c b/server.yaml": now}
	awaitDifference := func(want bool) {
		for config, s := range sides {
			s.eventually("the replicas compare their configs", func() (string, error) {
				out, err := s.report("status -o json" + config)
				return fmt.Sprint(strings.Contains(out, "config.differs")), err
			}, fmt.Sprint(want))
		}
	}
	awaitDifference(true)
	now.replace("b/server.yaml", ", mint: true", "")
	check(u.T, syscall.Kill(current.PID(), syscall.SIGHUP))
	awaitDifference(false)
	if u.since(volumesRelease) {
		now.replace("b/server.yaml", "scopes:", fmt.Sprintf("brokers: [%q], scopes:", workloadID))
		now.run("config reload -c b/server.yaml")
		for config, s := range sides {
			s.eventually("the replicas compare their rules", func() (string, error) {
				return s.report("status" + config)
			}, "brokers at replica a", "brokers at replica b")
		}
		if process.Full() { // a replica publishes its last backup only every ten seconds
			u.shareBackup()
		}
	}

	// Each replica finds the other's certificate only by asking it.
	serials := []string{old.issue(1, time.Hour), now.issue(1, time.Hour)}
	for config, s := range sides {
		for _, serial := range serials {
			s.await("log search "+serial+config, workloadID)
		}
	}
	now.stop(current, released)
	if recording() { // both replicas ran the release
		u.record()
	}
}

// shareBackup checks that a backup at the release's replica counts at the current replica b.
func (u upgrade) shareBackup() {
	awaitStopped := func(want bool) {
		u.now.eventually("whether backups have stopped", func() (string, error) {
			out, err := u.now.report("status -o json -c b/server.yaml")
			return fmt.Sprint(strings.Contains(out, "backup.stopped")), err
		}, fmt.Sprint(want))
	}
	u.now.write("b/last-backup", "")
	longAgo := time.Now().AddDate(0, -1, 0)
	check(u.T, os.Chtimes(u.now.path("b/last-backup"), longAgo, longAgo))
	awaitStopped(true)
	u.old.run("backup -o export" + c)
	awaitStopped(false)
}

func (s site) evidence() (board.Evidence, error) {
	n, err := s.record()
	return n.Evidence, err
}

// record decodes the status record of a SQLite server with this tree's code, as another replica would.
func (s site) record() (n board.Note, err error) {
	sealer, err := keys.LoadSealer(s.path("state.key"))
	check(s.T, err)
	domain, err := trust.ParseDomain(parts.TrustDomain)
	check(s.T, err)
	err = store.ReadCopy(s.Context(), s.path("state.db"), func(st *store.SQLite) error {
		b := board.Open(board.Config{
			Store: st, Sealer: sealer, Domain: domain, Replica: "reader", Logger: slog.New(slog.DiscardHandler),
		})
		if err := b.Read(s.Context()); err != nil {
			return err
		}
		notes := b.Others()
		if len(notes) != 1 {
			return fmt.Errorf("no record was accepted: %v", b.Rejections())
		}
		n = notes[0]
		return nil
	})
	return n, err
}
