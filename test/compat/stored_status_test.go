package compat

import (
	"fmt"
	"log/slog"
	"math"

	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/trust"
)

// statusRecord covers the reserved entries of a status record: the programs of a replica's consumers, the siblings whose
// CRLs it has, and its trust domain for ztunnels.
func (u upgrade) statusRecord() {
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
	old.stop(agent, server)
}

// evidence decodes the status record of a SQLite server with this tree's code, as another replica would.
func (s site) evidence() (e board.Evidence, err error) {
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
		e = notes[0].Evidence
		return nil
	})
	return e, err
}
