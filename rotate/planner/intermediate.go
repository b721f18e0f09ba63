package planner

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// probeTime limits the wait for a parent CA's answer. One that needs an approval is judged by its earlier answers.
const probeTime = 5 * time.Second

var errUnderChancery = errors.New("the issuers under that root come from a parent Chancery, and a fleet has only two " +
	"levels. Run `chancery downstream add NAME --server HOST:PORT` at that parent instead, and give the " +
	"cluster those values")

// intermediateCheck finds out beforehand whether a CA can sign the issuers of downstream clusters under an external
// root. It then needs an intermediate: an issuer whose path length allows one more CA below it.
type intermediateCheck struct {
	config *Config
}

// probe asks the parent CA for an intermediate, if it supplies the issuers under a root. It returns the
// parent's refusal.
func (im *intermediateCheck) probe(ctx context.Context, root *x509.Certificate, td trust.Domain) error {
	parent := im.config.Parent
	if parent == nil || parent.IsChancery() || im.config.Authority.Files.Path(root) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()
	if _, _, err := parent.Intermediate(ctx, td, true); err != nil && ctx.Err() == nil {
		return fmt.Errorf("asking the parent CA for an intermediate with path length 1: %w", err)
	}
	return nil
}

// verify returns an error unless this CA has an intermediate under an external root, or may get one. It
// judges by the best source that is known: the plugged-in files, the issuer in the state, the parent's last answer, or
// else the root alone.
func (im *intermediateCheck) verify(doc *document.Document, root *x509.Certificate, td trust.Domain) error {
	if im.config.Follows {
		return errUnderChancery
	}
	if path := im.config.Authority.Files.Path(root); path != nil {
		return withRemedy(checkIsIntermediate(path, td), ", and put it into the issuer's files")
	}
	answer := im.lastAnswer(root, td)
	if answer.fromChancery {
		return errUnderChancery
	}
	state := doc.Of(im.config.Domain)
	issuer := state.Succession().IssuerUnder(pki.ID(root))
	var path []*x509.Certificate // from that issuer to the root
	if issuer != nil {
		var err error
		if path, err = state.Authorities.PathToRoot(issuer); err != nil {
			return err
		}
		if doc.CheckIntermediate(im.config.Domain, issuer) == nil {
			return nil
		}
	}
	switch {
	case answer.path != nil:
		return withRemedy(answer.check(td),
			". That is the parent CA's last answer; `downstream add` and `rotate start` ask it again")
	case issuer == nil:
		return checkSignsIntermediate([]*x509.Certificate{root}, td)
	case im.config.Parent != nil && len(path) > 1: // the CA that signed the issuer will be asked
		return checkSignsIntermediate(path[1:], td)
	}
	return withRemedy(checkIsIntermediate(path, td),
		". Have the request of `chancery authority csr` signed so, and run `chancery authority import CHAIN.pem`")
}

// lastAnswer interprets the parent CA's last answer for a root. It sends no request.
func (im *intermediateCheck) lastAnswer(root *x509.Certificate, td trust.Domain) (a parentAnswer) {
	if im.config.Parent == nil {
		return a
	}
	chain, requested, _ := im.config.Parent.Intermediate(context.Background(), td, false)
	if pki.Leads(chain, root) {
		a.path = pki.Paths(chain, []*x509.Certificate{root})[0]
	}
	a.forIntermediate = requested
	a.fromChancery = im.config.Parent.IsChancery() && (chain == nil || a.path != nil)
	return a
}

// parentAnswer is what the parent CA's last answer shows about one root.
type parentAnswer struct {
	path            []*x509.Certificate // from the signed issuer to the root; nil if the answer is not under that root
	forIntermediate bool                // the request was for an intermediate
	fromChancery    bool                // the parent is a Chancery, and is not known to have another root
}

// check checks that the answer is an intermediate, if one was requested, and otherwise that its signer could issue one.
func (a parentAnswer) check(td trust.Domain) error {
	if a.forIntermediate {
		return checkIsIntermediate(a.path, td)
	}
	return checkSignsIntermediate(a.path[1:], td)
}

// checkIsIntermediate checks that a path to a root allows one more CA below it: the issuer of a cluster.
func checkIsIntermediate(path []*x509.Certificate, td trust.Domain) error {
	return pki.CheckPathLength(path, 1, td.String())
}

// checkSignsIntermediate checks that a path to a root allows two more: an intermediate, and the issuer of a cluster.
func checkSignsIntermediate(path []*x509.Certificate, td trust.Domain) error {
	return pki.CheckPathLength(path, 2, td.String())
}

// withRemedy appends a remedy to an error's text. It returns nil for a nil error.
func withRemedy(err error, remedy string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w%s", err, remedy)
}
