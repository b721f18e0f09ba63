package machine

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/proof"
)

// Methods holds the configured enrollment methods by name. It is immutable.
type Methods map[string]*method

// Broken reads the files of all methods, and returns the errors by the method's name.
func (all Methods) Broken() map[string]error {
	broken := map[string]error{}
	for name, m := range all {
		if err := m.verifier.CheckFiles(); err != nil {
			broken[name] = fmt.Errorf("%s: %w", m.kind, err)
		}
	}
	return broken
}

// BrokenMethodsOf reads the files of a config's enrollment methods, and returns the errors that Methods.Broken would.
// It needs no running server. c may be nil.
func BrokenMethodsOf(c *Config) (map[string]error, error) {
	if c == nil {
		return nil, nil
	}
	methods, err := c.methods(slog.New(slog.DiscardHandler))
	return methods.Broken(), err
}

// of returns the method that a request names, if the request has the proofs that it takes.
func (all Methods) of(q *adminv1.EnrollRequest) (*method, error) {
	m := all[q.GetMethod()]
	if m == nil {
		return nil, deny(codes.Unauthenticated, csr.ReasonEnrollMethod, "machines.methods has no %.80q", q.GetMethod())
	}
	if proofsOf(q) != m.rules.proofs {
		return nil, deny(codes.Unauthenticated, csr.ReasonEnrollMethod,
			"method %s takes another kind of credential", m.name)
	}
	return m, nil
}

// blockOf returns the record that keeps an evicted machine from enrolling again, or nil if none is needed.
//
// A CI job shares its subject with every other job of its repository, so its subject is not blocked. It is recognized
// by its method's rules and its lifetime, or by a name that is generated from its key. Such a name never recurs, so it
// needs no block either.
func (all Methods) blockOf(name string, m *document.Machine, blockSubject bool) *document.Eviction {
	e := &document.Eviction{Method: m.Method, Subject: m.Subject, Time: time.Now().UTC().Truncate(time.Second)}
	switch method := all[m.Method]; {
	case blockSubject:
		e.Method = everyMethod
	case name == generatedName(m.Method, m.Key):
		return nil
	case method != nil && method.rules.enrollsJobs && !m.Expires.IsZero():
		e.Subject = ""
	}
	return e
}

// method is a parsed MethodConfig.
type method struct {
	name, group string
	kind        string // its key in the config
	lifetime    time.Duration
	verifier    verifier
	rules       rules // of the verifier
}

// outlastsMachines reports whether a method accepts a reusable credential for longer than its machine stays enrolled. A
// copy of the credential could then enroll again after the machine has expired or was purged.
func (m *method) outlastsMachines(purgeAfter time.Duration) bool {
	outlasts := func(d time.Duration) bool { return d > 0 && m.rules.maxAge > d }
	return m.rules.reusable && (outlasts(m.lifetime) || outlasts(purgeAfter))
}

// candidate returns the machine that a verified credential may enroll. key is the machine's own.
func (m *method) candidate(got proof.Result, key []byte) (*candidate, error) {
	source := []byte(got.Subject) // of the name, if the method has no template for it
	if m.rules.enrollsJobs {
		source = key
	}
	name := cmp.Or(got.Name, generatedName(m.name, source))
	if err := checkName("name", name); err != nil {
		return nil, deny(codes.Unauthenticated, proof.ReasonClaim, "%v", err)
	}
	c := &candidate{
		name: name, credential: got.Credential, lifetime: m.lifetime, share: shareOfMethods,
		machine: document.Machine{
			Path: cmp.Or(got.Path, defaultPath(name)), Group: m.group, Method: m.name, Subject: got.Subject,
		},
	}
	if m.rules.reusable {
		m.allowOncePerInstance(c, got)
	} else {
		m.allowOncePerCredential(c, got)
	}
	return c, nil
}

// allowOncePerCredential prevents a replay by recording the credential as used. A new credential may replace the
// enrollment.
func (m *method) allowOncePerCredential(c *candidate, got proof.Result) {
	c.replaces = true
	c.check = func(v rows.Reader, _ time.Time) (bool, *csr.Denial) {
		return rows.UsedTokens.Get(v, got.Use) != nil, m.checkEvictions(v, c.name, got)
	}
	c.spend = func(tx *rows.Tx, _ time.Time) { rows.UsedTokens.Put(tx, got.Use, new(got.Expires.UTC())) }
}

// allowOncePerInstance prevents a replay with checkInstance, for a credential that can be reused.
func (m *method) allowOncePerInstance(c *candidate, got proof.Result) {
	c.check = func(v rows.Reader, now time.Time) (bool, *csr.Denial) {
		retried, taken := c.checkInstance(v, now)
		return retried, cmp.Or(m.checkEvictions(v, c.name, got), taken)
	}
	c.spend = func(*rows.Tx, time.Time) {}
}

// checkEvictions refuses an evicted machine. It is recognized by its name, and also by its subject wherever it could
// come back under another name.
func (m *method) checkEvictions(v rows.Reader, name string, got proof.Result) *csr.Denial {
	refuse := func(evicted string, e *document.Eviction) *csr.Denial {
		return deny(codes.PermissionDenied, csr.ReasonMachineEvicted,
			"machine %s was evicted at %s; an admin can run `chancery machine allow %[1]s`", evicted, text.Time(e.Time))
	}
	if e := rows.Evictions.Get(v, name); e != nil {
		return refuse(name, e)
	}
	for _, e := range rows.Evictions.Find(v, rows.OfSubject(got.Subject)) {
		// If this method's machines share subjects, its own evictions block only the name.
		if !m.rules.sharesSubjects || e.Value.Method != m.name {
			return refuse(e.Name, e.Value)
		}
	}
	return nil
}

// generatedName names a machine of a method without a name template: METHOD-HASH, with a hash of source.
func generatedName(method string, source []byte) string {
	sum := sha256.Sum256(source)
	return fmt.Sprintf("%s-%x", text.Clip(method, 64), sum[:8])
}
