package publish

import (
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// istiod issues istiod's certificate and represents it among the consumers that rotations wait for. It reports like an
// agent with a fixed ID, so a new leader's report replaces the previous one.
type istiod struct {
	env     Env
	config  *IstioConfig
	profile *ca.Profile
	name    string
	id      []byte
	stream  *evidence.Stream
	crls    *CRLSource
}

// openIstio registers istiod as a consumer, and returns the Writer's config for Istio.
func (p *Settings) openIstio(e Env, crls *CRLSource) *Istio {
	limits.DeclareCapacity(e.Metrics, "istio_crl_bytes",
		func() (used, limit int64) { return crls.size.Load(), maxCRLText })
	// Even with short workload certificates, a renewal must reach istiod well before the previous one expires.
	lifetime := max(min(e.MaxTTL, ca.DefaultMaxTTL), 10*p.hint)
	d := &istiod{env: e, config: p.istio, profile: ca.IstiodProfile(lifetime), name: "istiod", crls: crls}
	sum := sha256.Sum256([]byte(p.cluster.Name + "/" + p.istio.Namespace))
	d.id = sum[:evidence.AgentID]
	d.stream = e.Distributor.Consumers().Recorder.Open(d.name, "namespace "+p.istio.Namespace)
	return &Istio{
		Namespace: p.istio.Namespace, ZtunnelNamespace: p.istio.ZtunnelNamespace, DNSNames: p.istio.DNSNames,
		Lifetime: lifetime, Propagation: p.floor, Issuer: d.issuer, Issue: d.issue, CRLs: crls.Current,
		Report: d.report, KeyType: e.KeyType,
	}
}

func (d *istiod) issuer() (*x509.Certificate, time.Time, error) {
	i, err := d.env.Authority.Signing.Issuer()
	if err != nil {
		return nil, time.Time{}, err
	}
	return i.Certificate(), i.NotAfter(), nil
}

// issue signs istiod's certificate, and records it in the ledger so that rotations wait for it.
func (d *istiod) issue(ctx context.Context, key crypto.PublicKey) ([]*x509.Certificate, error) {
	issuer, err := d.env.Authority.Signing.Issuer()
	if err != nil {
		return nil, err
	}
	until, err := d.env.Distributor.Consumers().Reserve(ctx, time.Now().Add(d.profile.MaxTTL()+time.Second))
	if err != nil {
		return nil, err
	}
	if !until.IsZero() {
		issuer = issuer.Until(until)
	}
	token, err := issuer.Prepare(d.profile, ca.Request{
		ID: trust.SystemID(issuer.Domain(), "istiod"), PublicKey: key, DNSNames: d.config.DNSNames,
		Requester: audit.Requester{Method: "istiod certificate"},
	})
	if err != nil {
		return nil, err
	}
	cert, err := issuer.Issue(ctx, token)
	if err != nil {
		return nil, err
	}
	d.env.Distributor.Consumers().Recorder.ToAgent(d.name, d.id, evidence.Leaf{Issuer: issuer.SKI(), Serial: cert.Serial,
		NotAfter: cert.NotAfter})
	leaf, err := x509.ParseCertificate(cert.DER)
	if err != nil {
		return nil, err
	}
	return append([]*x509.Certificate{leaf}, issuer.Chain()...), nil
}

// report passes Istio's progress to the ledger, as an agent's report would. p is nil when this replica stops leading.
func (d *istiod) report(p *IstioProgress) {
	if p == nil {
		d.stream.Close()
		return
	}
	d.crls.Delivered(p.Epoch)
	m := &chanceryv1.ConsumersState{
		Agent: d.id, Generation: p.Generation, Until: timestamppb.New(time.Now().Add(d.profile.MaxTTL())),
		Lagging:  []*chanceryv1.LaggingConsumer{{Name: "Istio", Why: fmt.Sprintf("%.300s", p.Reason)}},
		Verifier: verifiers.Istio,
	}
	for issuer, until := range p.Issuers {
		if id, err := hex.DecodeString(issuer); err == nil {
			m.Held = append(m.Held, &chanceryv1.HeldIssuer{Issuer: id, Until: timestamppb.New(until)})
		}
	}
	if err := d.stream.Report(m); err != nil {
		d.env.Logger.Error("cannot record istiod as a consumer", "reason", err.Error())
	}
}
