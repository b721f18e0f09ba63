package doctor

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/sds/svidclient"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// agentTimeout bounds each call to server or agent.
const agentTimeout = 5 * time.Second

// agentFacts is the agent's part of `doctor -o json`.
type agentFacts struct {
	Identity string      `json:"identity"`
	Server   string      `json:"server"`
	Machine  string      `json:"machine,omitempty"`
	Token    *tokenFacts `json:"token,omitempty"`
	SVIDs    []svidFacts `json:"svids"`
}

type tokenFacts struct {
	Issuer    string     `json:"issuer"`
	Subject   string     `json:"subject"`
	Audiences []string   `json:"audiences"`
	Expires   *time.Time `json:"expires,omitempty"`
}

type svidFacts struct {
	ID          string    `json:"id"`
	NotAfter    time.Time `json:"notAfter"`
	SecondsLeft int64     `json:"secondsLeft"`
}

// agentExam holds the inputs and results of the checks of one agent.
type agentExam struct {
	exam
	agent  *agent.Settings
	id     trust.ID
	cached *trust.Bundle // the agent's cached bundle, or nil
	facts  agentFacts
}

// agentCheck is one check of an agent, with the name under which the report lists it.
type agentCheck struct {
	name string
	run  func(context.Context)
}

func newAgentExam(s *agent.Settings, offline bool) *agentExam {
	e := &agentExam{exam: exam{offline: offline, now: time.Now()}, agent: s,
		facts: agentFacts{Identity: s.Identity, SVIDs: []svidFacts{}}}
	var err error
	e.id, err = trust.ParseID(s.Identity)
	if err != nil && s.Node == nil && s.Machine == nil { // unexpected, because the config is valid
		e.unchecked("identity", err)
	}
	return e
}

// credentialCheck returns the check of what the agent authenticates with: its enrollment on a machine, or else a token.
func (e *agentExam) credentialCheck() agentCheck {
	if e.agent.Machine != nil {
		return agentCheck{"enrollment", e.checkEnrollment}
	}
	return agentCheck{"token", e.checkToken}
}

// examineAgent runs all checks of an agent.
func examineAgent(ctx context.Context, s *agent.Settings, offline bool) *status.Report {
	e := newAgentExam(s, offline)
	for _, check := range []agentCheck{
		e.credentialCheck(), {"server", e.checkServer}, {"socket and identity", e.checkSocket},
		{"files", e.checkAgentFiles},
	} {
		if s.ServerRoots == "" && (check.name == "server" || check.name == "files") {
			continue // a machine's server and roots come from its enrollment, which could not be loaded
		}
		check.run(ctx)
		e.checked = append(e.checked, check.name)
	}
	e.facts.Server = strings.Join(s.Addresses(), ",")
	r := status.NewReport(e.findings)
	r.Agent = e.facts
	r.Checked = e.checked
	if offline {
		r.AddUnknown("the running agent and its SVIDs, because of --offline")
	}
	return r
}

// claims are a token's unverified claims. Only the server can verify them.
type claims struct {
	Issuer   string       `json:"iss"`
	Subject  string       `json:"sub"`
	Audience jwt.Audience `json:"aud"`
	Expires  float64      `json:"exp"`
	Issued   float64      `json:"iat"`
}

// claimsOf parses a token. Its error never contains the token.
func claimsOf(token string) (*claims, error) {
	c := new(claims)
	return c, oidc.UnverifiedClaims(token, c)
}

func (e *agentExam) checkToken(ctx context.Context) {
	subject := "token " + e.agent.TokenFile
	token, err := client.TokenFile(e.agent.TokenFile)(ctx)
	if errors.Is(err, fs.ErrPermission) {
		e.unchecked(subject, err)
		return
	}
	var c *claims
	if err == nil {
		c, err = claimsOf(token)
	}
	if err != nil {
		e.found("token.unusable", health.Critical, subject, "cannot be used: %v", err)
		return
	}
	e.facts.Token = &tokenFacts{Issuer: c.Issuer, Subject: c.Subject, Audiences: c.Audience}
	e.findings = append(e.findings, judgeToken(subject, c, e.id, e.now)...)
	if c.Expires > 0 {
		e.facts.Token.Expires = new(time.Unix(int64(c.Expires), 0).UTC())
	}
}

// judgeToken reports a token that has expired, is in the last tenth of its lifetime, or belongs to another service
// account than id.
func judgeToken(subject string, c *claims, id trust.ID, now time.Time) (all []health.Finding) {
	if c.Expires > 0 {
		expiry := time.Unix(int64(c.Expires), 0)
		left := expiry.Sub(now)
		switch {
		case left <= 0:
			all = append(all, health.Found("token.ending", health.Critical, subject, "expired %s ago",
				health.Span(-left)))
		case c.Issued > 0 && left.Seconds() < (c.Expires-c.Issued)/10:
			all = append(all, health.Found("token.ending", health.Warning, subject, "expires in %s",
				health.Span(left)))
		}
	}
	if ns, account, ok := id.Workload(); ok {
		if want := "system:serviceaccount:" + ns + ":" + account; c.Subject != want {
			all = append(all, health.Found("token.other-account", health.Warning, subject,
				"is for %s, but identity %s is for %s", c.Subject, id, want))
		}
	}
	return all
}

// checkServer verifies each server as the agent would. An unreachable server is only a warning if another is reachable.
func (e *agentExam) checkServer(ctx context.Context) {
	roots, err := client.RootsFile(e.agent.ServerRoots)()
	subject := "roots " + e.agent.ServerRoots
	if errors.Is(err, fs.ErrPermission) {
		e.unchecked(subject, err)
		return
	}
	var bundle *trust.Bundle
	if err == nil {
		bundle, err = trust.NewBundle(e.agent.Domain(), 0, roots)
	}
	if err != nil {
		e.found("roots.unusable", health.Critical, subject, "cannot be used: %v", err)
		return
	}
	// Like the agent, also trust its cached bundle, which may have newer roots or a migration's other trust domain.
	cache := client.PinnedTrustConfig{
		File: e.agent.Bundle, Domain: e.agent.Domain(), RootsFile: e.agent.ServerRoots, ReadOnly: true,
	}
	pinned := client.OpenPinnedTrust(cache) // it ignores a file that it cannot load
	e.cached = pinned.Bundle()
	unreachable := map[string]string{} // the reason, by address
	all := e.agent.Addresses()
	for _, addr := range all {
		if why := e.tryServer(ctx, addr, bundle, pinned); why != "" {
			unreachable[addr] = why
		}
	}
	for _, addr := range all {
		switch why := unreachable[addr]; {
		case why == "":
		case len(unreachable) < len(all):
			e.found("server.unreachable", health.Warning, "server "+addr, "%s; the agent uses another server", why)
		default:
			e.found("server.unreachable", health.Critical, "server "+addr, "%s", why)
		}
	}
}

// tryServer connects to one server. It returns why the server is unreachable, and adds findings for other problems.
// bundle holds the roots from the config's serverRoots.
func (e *agentExam) tryServer(
	ctx context.Context, addr string, bundle *trust.Bundle, pinned *client.PinnedTrust,
) (unreachable string) {
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	conn, err := network.Dial(ctx, "tcp", addr)
	if err != nil {
		return fmt.Sprintf("cannot be reached: %v", err)
	}
	defer conn.Close()
	want := trust.SystemID(e.agent.Domain(), "server")
	config := trust.ClientTLS(want, trust.Only(bundle), func() *trust.Identity { return nil })
	config.VerifyConnection = func(cs tls.ConnectionState) error {
		// If the cached bundle verifies the server, the agent works. The configured roots may still be outdated.
		if e.cached != nil && client.VerifyServer(cs.PeerCertificates, e.cached) == nil {
			if why := client.VerifyAnyServer(cs.PeerCertificates, bundle.Roots()); why != nil {
				e.found("roots.outdated", health.Warning, "roots "+e.agent.ServerRoots, "do not verify server %s: %v",
					addr, why)
			}
			return nil
		}
		return client.VerifyServer(cs.PeerCertificates, bundle)
	}
	config.NextProtos = endorsement.RequestProtocols("h2")
	session := tls.Client(conn, config)
	if err = session.HandshakeContext(ctx); err == nil {
		err = pinned.VerifyEndorsement(session.ConnectionState())
	}
	switch {
	case ctx.Err() != nil:
		return fmt.Sprintf("did not respond within %s", agentTimeout)
	case err != nil:
		e.found("server.unverified", health.Critical, "server "+addr, "cannot be verified as %s: %v", want, err)
	}
	return ""
}

// checkSocket fetches this user's SVIDs from the agent, if it is running.
func (e *agentExam) checkSocket(ctx context.Context) {
	if e.offline {
		return
	}
	subject := "agent on " + e.agent.Socket
	ctx, cancel := context.WithTimeout(ctx, agentTimeout)
	defer cancel()
	conn, err := network.Dial(ctx, "unix", e.agent.Socket)
	switch {
	case errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED):
		e.found("agent.down", health.Critical, subject, "does not respond: %v", err)
		return
	case err != nil:
		e.unchecked(subject, err)
		return
	}
	conn.Close()
	e.checkCapacity(ctx)
	if e.agent.Node != nil || e.agent.Machine != nil { // the socket serves only workloads
		if err := e.checkReady(ctx, subject); err != nil {
			e.unchecked(subject, err)
		}
		return
	}
	agent, err := svidclient.New("unix://" + e.agent.Socket)
	if err != nil {
		e.unchecked(subject, err)
		return
	}
	defer agent.Close()
	got, err := agent.Fetch(svidclient.ForSelf(ctx))
	switch {
	case grpcstatus.Code(err) == codes.PermissionDenied:
		e.unchecked(subject, fmt.Errorf("user %s is not in allowUIDs", userName(uint32(os.Getuid()))))
		return
	case err != nil:
		e.found("agent.no-identity", health.Critical, subject, "serves no identity: %v", err)
		return
	}
	// An agent that its servers refuse still serves its SVIDs, so its readiness is checked too. If it cannot be asked,
	// the check of the SVIDs is enough.
	_ = e.checkReady(ctx, subject)
	for _, svid := range got.SVIDs {
		leaf := svid.Certificates[0]
		e.facts.SVIDs = append(e.facts.SVIDs,
			svidFacts{svid.ID.String(), leaf.NotAfter.UTC(), int64(leaf.NotAfter.Sub(e.now).Seconds())})
		e.findings = append(e.findings, judgeSVID(svid.ID.String(), leaf.NotBefore, leaf.NotAfter, e.now)...)
	}
}

// judgeSVID reports an SVID that is close to expiry. Its lifetime excludes the backdating of NotBefore.
func judgeSVID(id string, notBefore, notAfter, now time.Time) []health.Finding {
	left := notAfter.Sub(now)
	lifetime := ca.LeafLifetime(notBefore, notAfter)
	var severity health.Severity
	switch {
	case left <= 0:
		return []health.Finding{health.Found("svid.ending", health.Critical, "SVID of "+id, "expired %s ago",
			health.Span(-left))}
	case left < lifetime/10:
		severity = health.Critical
	case left < lifetime/3:
		severity = health.Warning
	default:
		return nil
	}
	return []health.Finding{health.Found("svid.ending", severity, "SVID of "+id, "has %s of %s left",
		health.Span(left), health.Span(lifetime))}
}

// checkAgentFiles checks the socket's directory, the roots file, and the directories that the config lists in files.
func (e *agentExam) checkAgentFiles(context.Context) {
	if dir := filepath.Dir(e.agent.Socket); !isPodsOwnVolume(dir) {
		e.checkDirectory(dir, -1)
	}
	e.checkFile(file{what: "roots", path: e.agent.ServerRoots, maxMode: 0o644}, -1)
	for _, dir := range e.agent.Files {
		if _, err := os.ReadDir(dir); err != nil {
			e.found("file.unreadable", health.Warning, "directory "+dir, "cannot be read: %v", err)
		}
	}
}

// get requests a page of the agent's metrics listener. It uses no proxy and follows no redirect.
func get(ctx context.Context, url string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	return (&http.Transport{DisableKeepAlives: true, DialContext: network.Dial}).RoundTrip(req)
}

// checkReady reports an agent that is not ready. It returns why the agent could not be asked.
func (e *agentExam) checkReady(ctx context.Context, subject string) error {
	if strings.HasSuffix(e.agent.Metrics, ":0") {
		return errors.New("its readiness is served on a random port; set metrics to a fixed one")
	}
	resp, err := get(ctx, "http://"+e.agent.Metrics+"/readyz")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		why, _ := io.ReadAll(io.LimitReader(resp.Body, 1024)) // the reason is given only on loopback
		e.found("agent.no-identity", health.Critical, subject, "is not ready (%s); see its log", bytes.TrimSpace(why))
	}
	return nil
}
