package compat

import (
	"fmt"
	"log/slog"
	"math"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
)

// statusRecord covers the optional fields of a status record: the programs of a replica's consumers, the siblings whose
// CRLs it has, and its orderly stop.
func (r recorder) statusRecord(crash bool) {
	r.write("mesh.yaml", "")
	r.configureServer("server", sqlite, r.holdCeremony()+", mesh: {files: [mesh.yaml]}")
	r.configureSidecar("agent", "")
	r.run("authority init" + c)
	server := r.startServer()
	agent := r.start("agent", "agent", "/readyz")
	r.run("svid fetch --socket agent.sock --write tls --verifier openssl/3.5")
	r.eventually("the record has every field", func() (string, error) {
		e, err := r.evidence()
		return fmt.Sprint(e.Verifiers, e.Unverified, e.SiblingCRLs != ""), err
	}, "{openssl/3.5 1 [", "/sa/web", "true")
	files := []string{"issuer.sealed", "made/*.pem", "ceremony.jsonl", "sibling-*.pem", "mesh-objects.json",
		"agent.sock.consumers.writers", "tls/*", "tls/*/*"}
	if crash {
		server.Kill()
		r.stop(agent)
		r.handOver(append(files, "admin.sock")...)
	} else {
		r.stop(agent, server)
		r.handOver(files...)
	}
}

// Up to 0.8.0, the config has this key, and the record a field for it that this tree does not know.
const ztunnelDomain = ", ztunnel: {trustDomain: " + parts.TrustDomain + "}"

func (f fixture) statusRecord(crashed bool) {
	n, err := f.record()
	check(f.T, err)
	e := n.Evidence
	f.contains("the programs", fmt.Sprint(e.Verifiers), "{openssl/3.5 1 [")
	if e.SiblingCRLs == "" {
		f.Error("the record lacks the siblings")
	}
	for _, entry := range e.Sample {
		if entry.Consumer > math.MaxUint64-100 {
			f.Errorf("the reserved entry %+v is taken for a consumer", entry)
		}
	}
	if f.since("0.6.0") {
		f.contains("the unverified consumers", e.Unverified, "/sa/web")
	}
	f.equal("whether the record shows an orderly stop", fmt.Sprint(n.Stopped()), fmt.Sprint(!crashed && f.since("0.6.0")))
	if !f.since("0.9.0") {
		f.replace("server.yaml", ztunnelDomain, "") // an upgrade step
	}
	f.stop(f.resume())
}

// replicas covers the status records of two replicas, with their addresses, config digests and facts.
func (r recorder) replicas() {
	shared := postgresStore(r.T)
	b := r.site
	b.listen = process.FreeAddr(r)
	r.configureServer("server", "replica: a, "+shared, scopes)
	b.configureServer("b/server", "replica: b, "+shared, scopes)
	r.run("authority init" + c)
	servers := []*process.Process{r.startServer(), b.start("server", "b/server", "/readyz")}
	for _, serial := range []string{r.issue(1, time.Hour), b.issue(1, time.Hour)} {
		r.await("log search "+serial+c, workloadID)
	}
	r.stop(servers...)
}

func (f fixture) replicas() {
	a := f.resume()
	b := f.start("server", "b/server", "/readyz")
	for _, config := range []string{c, " -c b/server.yaml"} {
		f.eventually("each replica finds both certificates", func() (string, error) {
			out, err := f.try(searchLog + config)
			return fmt.Sprint(strings.Count(out, `"issued"`), " certificates"), err
		}, "2 certificates")
	}
	f.stop(a, b)
}

func (s site) evidence() (statusrecord.Evidence, error) {
	n, err := s.record()
	return n.Evidence, err
}

// record decodes the status record of a SQLite server with this tree's code, as another replica would.
func (s site) record() (n statusrecord.Record, err error) {
	sealer, err := keys.LoadSealer(s.Path("state.key"))
	check(s.T, err)
	domain, err := trust.ParseDomain(parts.TrustDomain)
	check(s.T, err)
	err = store.ReadCopy(s.Context(), s.Path("state.db"), func(st *store.SQLite) error {
		b := statusrecord.Open(statusrecord.Config{
			Store: st, Sealer: sealer, Domain: domain, Replica: "reader", Logger: slog.New(slog.DiscardHandler),
		})
		if err := b.Read(s.Context()); err != nil {
			return err
		}
		records := b.Others()
		if len(records) != 1 {
			return fmt.Errorf("no record was accepted: %v", b.Rejections())
		}
		n = records[0]
		return nil
	})
	return n, err
}
