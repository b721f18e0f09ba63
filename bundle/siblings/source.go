package siblings

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	pollInterval = time.Second
	fetchTimeout = 10 * time.Second
	maxFormer    = 8 // the limit of state.former
	// Lead is how long a new issuer waits for a sibling that sends no report to fetch and distribute its CRL.
	Lead = 3 * pollInterval
)

// Env is what a Set needs from the server.
type Env struct {
	Dir    string // keeps the last good CRLs across restarts
	CA     CA
	Logger *slog.Logger
}

// CA is the one that the server belongs to.
type CA interface {
	Bundle() (*trust.Bundle, error)
}

// Caller is the server as its siblings see it. Each field may be nil.
type Caller struct {
	Own func() *trust.Identity // its certificate, or nil
	Pin func() string          // of the CA's bundle key
}

// Set holds the last good CRLs of the configured siblings. It is safe for concurrent use.
type Set struct {
	env      Env
	sources  []*source
	adopted  *source           // nil without one; see Adopt
	unsigned *x509.Certificate // the issuer of a new CA, whose first CRL will be empty; see CheckAdoption
	declared atomic.Bool       // the config lists all other CAs under the roots
	revision atomic.Uint64
}

// source polls one sibling.
type source struct {
	Config
	env   Env
	as    Caller
	state atomic.Pointer[state]
	heard atomic.Pointer[heard] // nil until its server has answered
	tried chan struct{}         // closed after the first attempt

	optional bool // it is the adopted file

	// Used by the polling goroutine only.
	conn   *grpc.ClientConn
	own    *trust.Identity // what conn presents
	newest bool            // conn asks for the certificate under the sibling's newest root
	digest []byte          // of the last good response
}

// state is what is known of one sibling's CRLs. It is immutable.
type state struct {
	good    *Lists              // the last verified CRLs; nil if there are none
	signers []*x509.Certificate // of good
	err     error               // of the last attempt
	since   time.Time           // when attempts began to fail
	former  []*Lists            // earlier values of good that had entries and an issuer since dropped, newest first
}

// revokes reports whether the last good CRLs, if there are any, have an entry.
func (st *state) revokes() bool { return st.good != nil && st.good.revokes() }

func newState(good *Lists) *state {
	if good == nil {
		return new(state)
	}
	return &state{good: good, signers: good.signers()}
}

// expiry returns when the last known issuer expires, or zero if none is known.
func (s *state) expiry() (last time.Time) {
	for _, c := range s.signers {
		last = clock.Later(last, c.NotAfter)
	}
	return last
}

func (s *state) expired(now time.Time) bool { return len(s.signers) > 0 && now.After(s.expiry()) }

func (s *state) signerOf(crl *x509.RevocationList) *x509.Certificate {
	signed := func(c *x509.Certificate) bool { return bytes.Equal(pki.KeyID(c), crl.AuthorityKeyId) }
	return collect.Find(s.signers, signed)
}

var (
	errNoCRLs    = errors.New("its server has no CRLs; see `chancery status` there")
	errOtherRoot = errors.New("its files have a root that this CA does not trust yet, and are unused until it does")
)

// awaitsRoot reports whether the entry is for a future root. No proxy accepts a peer under that, so none needs its CRLs.
func (s *state) awaitsRoot() bool { return s.good == nil && errors.Is(s.err, errOtherRoot) }

// Open loads the cached CRLs. The configs must have passed Check.
func Open(configs []Config, env Env) *Set {
	s := &Set{env: env}
	for _, c := range configs {
		s.sources = append(s.sources, openSource(c, env))
	}
	return s
}

func openSource(c Config, env Env) *source {
	src := &source{Config: c, env: env, tried: make(chan struct{})}
	good, err := readFiles(src.cache())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		env.Logger.Warn("ignoring the cached CRLs of a sibling CA", "sibling", c.Name, "reason", err.Error())
	}
	src.state.Store(newState(good))
	return src
}

// CallAs sets the caller. Call it before Run.
func (s *Set) CallAs(c Caller) {
	for _, src := range s.sources {
		src.as = c
	}
}

// Declare sets whether the config lists all other CAs under the roots, even if there are none.
func (s *Set) Declare(declared bool) {
	if s.declared.Swap(declared) != declared {
		s.revision.Add(1)
	}
}

// Revision changes whenever the state of a sibling does.
func (s *Set) Revision() uint64 { return s.revision.Load() }

// Run polls the siblings until ctx is canceled.
func (s *Set) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, src := range s.polled() {
		interval := pollInterval
		if src.optional {
			interval = adoptedInterval
		}
		if src.NoCRL {
			close(src.tried)
			continue
		}
		wg.Go(func() {
			defer src.disconnect()
			markTried := sync.OnceFunc(func() { close(src.tried) })
			task.Loop{}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
				if before := src.gapInputs(); src.poll(ctx) || src.gapInputs() != before {
					s.revision.Add(1)
				}
				markTried()
				return interval, nil
			})
		})
	}
	wg.Wait()
	return nil
}

// AwaitFirst gives Run a moment to try each sibling once, so that a replica without a cache does not start by
// withdrawing the CRLs that agents have.
func (s *Set) AwaitFirst(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, Lead)
	defer cancel()
	for _, src := range s.polled() {
		clock.Await(ctx, src.tried)
	}
}

// cache returns the path of the file with the last good CRLs. The name depends on the sibling's whole config, so that a
// sibling whose config changes starts afresh.
func (s *source) cache() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", s.Name, s.Server, s.Files))
	return filepath.Join(s.env.Dir, fmt.Sprintf("sibling-%x.pem", sum[:8]))
}

// poll loads the sibling's CRLs once, caches them, and reports whether the state changed. After a failure the last good
// CRLs stay, unless the sibling has answered that it has none.
func (s *source) poll(ctx context.Context) bool {
	last := s.state.Load()
	good, err := s.load(ctx, last.good)
	switch {
	case ctx.Err() != nil:
		return false
	case err != nil && !errors.Is(err, errNoCRLs):
		good = last.good
	}
	if good == last.good && fmt.Sprint(err) == fmt.Sprint(last.err) {
		return false
	}
	next := newState(good)
	next.err = err
	next.since = last.since
	next.former = last.former
	left := func(c *x509.Certificate) bool { return !slices.ContainsFunc(next.signers, c.Equal) }
	if slices.ContainsFunc(last.signers, left) && last.revokes() {
		next.former = append([]*Lists{last.good}, last.former[:min(len(last.former), maxFormer-1)]...)
	}
	if err != nil && last.err == nil {
		next.since = time.Now()
		s.env.Logger.Warn("cannot update the CRLs of a sibling CA", "sibling", s.Name, "reason", err.Error())
	} else if err == nil && last.err != nil {
		s.env.Logger.Info("the CRLs of a sibling CA are up to date", "sibling", s.Name)
	}
	s.state.Store(next)
	if good == last.good {
		return true
	}
	if good == nil {
		err = sys.Remove(s.cache())
	} else {
		err = durable.Replace(s.cache(), good.encode(), 0o600)
	}
	if err != nil {
		s.env.Logger.Warn("cannot cache the CRLs of a sibling CA", "sibling", s.Name, "reason", err.Error())
	}
	return true
}

// load returns the sibling's verified CRLs; last itself if they have not changed.
func (s *source) load(ctx context.Context, last *Lists) (next *Lists, err error) {
	if s.optional {
		return loadAdopted(s.Files[0], last)
	}
	var digest []byte
	if s.Server == "" {
		next, err = readFiles(s.Files...)
	} else {
		next, digest, err = s.fetch(ctx, last)
	}
	if err != nil {
		return nil, err
	}
	if next.Equal(last) {
		next = last
	} else if err := s.check(next, last); err != nil {
		return nil, err
	}
	s.digest = digest
	return next, nil
}

// check verifies new CRLs against this CA's roots, and that their numbers are not lower than those in last, which may
// be nil.
func (s *source) check(next, last *Lists) error {
	b, err := s.env.CA.Bundle()
	if err != nil {
		return err
	}
	now := time.Now()
	remote := s.Server != ""
	_, err = next.current(b, remote, now)
	if err != nil && !remote && next.underOtherRoot(b, now) {
		return errOtherRoot
	}
	if err != nil || last == nil {
		return err
	}
	before, err := last.verify(b, true, now)
	if err != nil {
		return nil // last is under roots that are gone
	}
	after, err := next.verify(b, remote, now)
	if err != nil {
		return err
	}
	return after.Follows(before) // agents refuse an update that takes a CRL number back
}

// connect makes sure that there is a connection, and that it presents the server's current certificate.
func (s *source) connect() (err error) {
	var own *trust.Identity
	if s.as.Own != nil {
		own = s.as.Own()
	}
	if s.conn != nil && own == s.own {
		return nil
	}
	s.disconnect()
	config := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection checks the SPIFFE ID instead of a host name
		VerifyConnection: func(cs tls.ConnectionState) error {
			b, err := s.env.CA.Bundle()
			if err != nil {
				return err
			}
			return client.VerifyAnyServer(cs.PeerCertificates, b.All())
		},
	}
	s.own = own
	if own != nil {
		config.Certificates = []tls.Certificate{*own.TLSCertificate()}
	}
	if s.newest {
		config.NextProtos = []string{"h2", chanceryv1.ALPNFollowsBundle}
	}
	target := s.Server
	if network.ProxyFor(s.Server) != nil { // the proxy resolves the name
		target = "passthrough:///" + target
	}
	s.conn, err = grpc.NewClient(target, grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithContextDialer(network.NewDialer().To(s.Server)))
	return err
}

// fetch asks the sibling's server for its CRLs and its report. It returns last if the digest shows no change.
func (s *source) fetch(ctx context.Context, last *Lists) (_ *Lists, digest []byte, err error) {
	if err := s.connect(); err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	resp, err := chanceryv1.NewSiblingsClient(s.conn).GetCRLs(ctx, &chanceryv1.GetCRLsRequest{KnownDigest: s.digest},
		grpc.MaxCallRecvMsgSize(2*trust.MaxCRLBytes))
	if err == nil {
		err = syncwire.Numbered(resp.GetProtocol()).Check("sibling")
	}
	s.hear(resp.GetReport(), err)
	if err != nil {
		s.disconnect() // the next attempt resolves and dials again, without gRPC's long backoff
		// A sibling in a rotation has a certificate under each root, and this CA may trust only one of them.
		s.newest = !s.newest
		return nil, nil, fmt.Errorf("fetching from %s: %w", s.Server, err)
	}
	switch {
	case last != nil && len(s.digest) > 0 && bytes.Equal(resp.GetDigest(), s.digest):
		return last, s.digest, nil
	case len(resp.GetCrls()) == 0:
		s.digest = nil
		return nil, nil, errNoCRLs
	}
	return &Lists{resp.GetCrls(), resp.GetIssuers()}, resp.GetDigest(), nil
}

func (s *source) disconnect() {
	if s.conn != nil {
		s.conn.Close()
		s.conn = nil
	}
}
