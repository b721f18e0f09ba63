package svid

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust/pki"
)

// crlGrace is how long a watcher waits for CRLs: a starting agent may have an SVID before it has them.
const crlGrace = 3 * time.Second

// checkCRLs returns an error if a verifier that checks the whole chain would reject unrevoked peers with crl.pem.
func (r response) checkCRLs(federated bool, now time.Time) error {
	if len(r.crls) == 0 {
		return errors.New("crl.pem is empty, because the agent has no CRLs; do not use it for nginx's ssl_crl or " +
			"libpq's sslcrl. Either the issuer cannot sign CRLs, which `chancery status` reports, or the agent has " +
			"not reached a server yet")
	}
	gap := pki.CRLGap(slices.Concat(r.DefaultSVID().Certificates[1:], r.roots(false)), r.fileCRLs(), now)
	remedy := "The server has no CRL of an offline, plugged-in or parent's CA: add it to the server's `siblings`, or " +
		"give these programs no CRL file (docs/identities/files.md#crls). If the server has that CA's key, check the " +
		"key with `chancery status`, and that the server and the agent are connected"
	if gap == "" {
		gap = pki.CRLGap(r.roots(federated), r.fileCRLs(), now)
		remedy = "Federated trust domains publish no CRLs: append theirs to a copy, or omit --federated or the CRL file"
	}
	if gap == "" {
		return nil
	}
	return fmt.Errorf("crl.pem has no current CRL of %s, so nginx's ssl_crl and libpq's sslcrl reject every peer below. %s",
		gap, remedy)
}

// warnAboutCRLs reports the result of checkCRLs when it changes. A watcher warns only if the problem lasts for
// crlGrace.
func (s *sink) warnAboutCRLs(err error) {
	if fmt.Sprint(err) == s.crlProblem {
		return
	}
	s.crlProblem = fmt.Sprint(err)
	if s.crlWarning != nil {
		s.crlWarning.Stop()
	}
	switch {
	case err == nil:
	case s.watching:
		s.crlWarning = time.AfterFunc(crlGrace, func() { s.warn(fmt.Errorf("warning: %w", err)) })
	default:
		s.warn(fmt.Errorf("warning: %w", err))
	}
}
