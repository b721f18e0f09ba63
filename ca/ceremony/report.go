package ceremony

import (
	"crypto/x509"
	"encoding/hex"
	"time"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// Report is the machine-readable form of a plan. In a dry run, serial numbers and times that depend on the moment of
// signing are omitted, and the IDs of keys yet to be generated are placeholders, as in Plan.Print.
type Report struct {
	TrustDomain string           `json:"trustDomain"`
	Digest      string           `json:"sha256"` // of the ceremony file
	Output      string           `json:"output"`
	Signed      bool             `json:"signed"` // the results are in Output
	Existing    []ExistingReport `json:"existing,omitempty"`
	Steps       []StepReport     `json:"steps"`
	Warnings    []string         `json:"warnings,omitempty"` // verifiers that would reject a result
}

// ExistingReport describes an authority that existed before the ceremony.
type ExistingReport struct {
	Name      string    `json:"name"`
	File      string    `json:"file"`
	KeyFile   string    `json:"keyFile,omitempty"` // empty if the authority cannot sign
	Subject   string    `json:"subject"`
	NotBefore time.Time `json:"notBefore"`
	NotAfter  time.Time `json:"notAfter"`
	Key       string    `json:"key"`
	KeyID     string    `json:"subjectKeyId"`
}

// StepReport describes the result of one step: a certificate or a CRL.
type StepReport struct {
	Name        string             `json:"name"`
	Kind        string             `json:"kind"`
	By          string             `json:"by,omitempty"`
	Of          string             `json:"of,omitempty"`
	File        string             `json:"file"` // in the output directory
	Issuer      string             `json:"issuer"`
	IssuerKeyID string             `json:"authorityKeyId,omitempty"`
	Signature   string             `json:"signatureAlgorithm"`
	Certificate *CertificateReport `json:"certificate,omitempty"`
	CRL         *CRLReport         `json:"crl,omitempty"`
}

// CertificateReport describes a root, an issuer or a cross-certificate.
type CertificateReport struct {
	Serial       string    `json:"serial,omitempty"`
	Subject      string    `json:"subject"`
	SPIFFEID     string    `json:"spiffeId"`
	NotBefore    time.Time `json:"notBefore,omitzero"`
	NotAfter     time.Time `json:"notAfter"`
	Key          string    `json:"key"`
	KeyFile      string    `json:"keyFile,omitempty"` // in the output directory if KeyGenerated is set
	KeyGenerated bool      `json:"keyGenerated,omitempty"`
	RequestFile  string    `json:"requestFile,omitempty"`
	KeyID        string    `json:"subjectKeyId"`
	PathLen      int       `json:"pathLen"` // -1 is unlimited
	Usages       []string  `json:"usages"`
	Extensions   []string  `json:"extensions"`
}

// CRLReport describes a CRL.
type CRLReport struct {
	Number     string          `json:"number"`
	ThisUpdate time.Time       `json:"thisUpdate,omitzero"`
	NextUpdate time.Time       `json:"nextUpdate"`
	Revoked    []RevokedConfig `json:"revoked"`
}

// Report returns the contents of every certificate and CRL in the plan.
func (p *Plan) Report() Report {
	r := Report{TrustDomain: p.domain.String(), Digest: p.options.Digest, Output: p.config.Output, Signed: p.signed}
	for _, e := range p.config.Existing {
		c := p.known[e.Name].cert
		r.Existing = append(r.Existing, ExistingReport{
			Name: e.Name, File: e.Certificate, KeyFile: e.Key, Subject: c.Subject.String(),
			NotBefore: c.NotBefore.UTC(), NotAfter: c.NotAfter.UTC(), Key: keyText(c), KeyID: pki.ID(c),
		})
	}
	for _, s := range p.steps {
		step := StepReport{Name: s.Name, Kind: s.Kind, By: s.By, Of: s.Of, File: s.Name + ".pem"}
		if s.Kind == kindCRL {
			c := s.made.draft.CRL()
			step.Issuer = c.Issuer.String()
			step.IssuerKeyID = hex.EncodeToString(c.AuthorityKeyId)
			step.Signature = c.SignatureAlgorithm.String()
			step.CRL = p.reportCRL(s, c)
		} else {
			c := s.made.draft.Certificate()
			step.Issuer = c.Issuer.String()
			step.IssuerKeyID = hex.EncodeToString(c.AuthorityKeyId)
			step.Signature = c.SignatureAlgorithm.String()
			step.Certificate = p.reportCertificate(s, c)
		}
		step.Issuer = p.masked(step.Issuer)
		step.IssuerKeyID = p.masked(step.IssuerKeyID)
		r.Steps = append(r.Steps, step)
	}
	r.Warnings = p.warnings()
	return r
}

// warnings names the verifiers that would reject each new certificate, or the existing CAs above it.
func (p *Plan) warnings() (out []string) {
	for _, s := range p.steps {
		if s.Kind == kindCRL {
			continue
		}
		needs := pki.Needs(s.made.draft.Certificate())
		if by := p.known[s.By]; by != nil {
			needs |= verifiers.OfChain(by.chain...) // empty if a step makes the signer; that step has its own warning
		}
		for _, objection := range verifiers.Objections(needs) {
			out = append(out, "step "+s.Name+": "+objection)
		}
	}
	return out
}

func (p *Plan) reportCertificate(s *step, c *x509.Certificate) *CertificateReport {
	r := &CertificateReport{
		Subject: p.masked(c.Subject.String()), SPIFFEID: c.URIs[0].String(), NotAfter: c.NotAfter.UTC(),
		Key: keyText(c), KeyID: p.masked(pki.ID(c)), PathLen: c.MaxPathLen,
		Usages: usages(c.KeyUsage), Extensions: extensions(c),
	}
	if p.options.Log != nil {
		r.Serial = hex.EncodeToString(c.SerialNumber.Bytes())
	}
	if p.options.Log != nil || s.NotBefore != "" {
		r.NotBefore = c.NotBefore.UTC()
	}
	switch {
	case s.Key == nil:
	case s.Key.Request != "":
		r.RequestFile = s.Key.Request
	case s.Key.File != "":
		r.KeyFile = s.Key.File
	default:
		r.KeyFile = s.Name + "-key.pem"
		r.KeyGenerated = true
	}
	return r
}

func (p *Plan) reportCRL(s *step, c *x509.RevocationList) *CRLReport {
	r := &CRLReport{Number: c.Number.String(), NextUpdate: c.NextUpdate.UTC(), Revoked: []RevokedConfig{}}
	if p.options.Log != nil || s.ThisUpdate != "" {
		r.ThisUpdate = c.ThisUpdate.UTC()
	}
	for _, e := range c.RevokedCertificateEntries {
		r.Revoked = append(r.Revoked, RevokedConfig{
			Serial: hex.EncodeToString(e.SerialNumber.Bytes()), Time: text.Time(e.RevocationTime),
			Reason: reasonName(e.ReasonCode),
		})
	}
	return r
}

// masked replaces the IDs of throwaway keys if the plan is a dry run.
func (p *Plan) masked(s string) string {
	if p.options.Log == nil {
		return p.withoutMadeKeys(s)
	}
	return s
}
