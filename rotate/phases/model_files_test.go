package phases

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// This file adds plugged-in files that are replaced at once. A server has the old key only until it restarts, unless
// some server keeps it in the document first. The steps follow KeptKeys.keep in ca/authority, and startFromFiles in
// rotate/controller.

// keyring is a server's state with respect to plugged-in keys.
type keyring struct {
	replaced bool // its files have the new root and issuer, and its process has read them
	forgot   bool // its process never read the old files
}

// has reports whether server i can sign with an issuer of its document.
func (s *state) has(i int, a *document.Authority) bool {
	return a.HasKey() || (a.ID == oldIssuer && !s.keys[i].forgot) || (a.ID == newIssuer && s.keys[i].replaced)
}

func (s *state) anyoneHas(a *document.Authority) bool { return s.has(0, a) || s.has(1, a) }

// canSign reports whether server i has the key of its document's active issuer.
func (s *state) canSign(i int) bool {
	return s.has(i, must(s.srv[i].doc.Active(td, document.KindIssuer)))
}

// mustKeep reports whether server i knows of a predecessor whose key it has and the document lacks.
func (w *model) mustKeep(s *state, i int) bool {
	if w.source != "files" || w.rules.neverKeeps {
		return false
	}
	known := domain(s.srv[i].doc).Succession().Predecessor()
	stored := s.dom().Succession().Predecessor()
	return known != nil && stored != nil && known.ID == stored.ID && !stored.HasKey() && s.has(i, known)
}

// startFromFiles handles "files at SERVER", optionally followed by "while it is stopped".
func (w *model) startFromFiles(s *state, where string) error {
	name, stopped := strings.CutSuffix(where, " while it is stopped")
	i := int(name[0] - 'a')
	s.keys[i] = keyring{replaced: true, forgot: stopped}
	s.unlucky = stopped
	err := s.change(func(d *document.Document) error {
		q := Request{Kind: document.KindRoot, Reason: document.ReasonFiles, Actor: "files", ID: "1"}
		q.Root = modelRoots[newRoot].Certificate
		if err := Start(d, td, q, at(s.now)); err != nil {
			return err
		}
		return supply(d, made(offers["an issuer"]...))
	})
	s.srv[i].doc = s.doc
	return err
}

func (w *model) fileSteps(s *state, i int, do func(string, func(*state) bool)) {
	if w.source != "files" || s.dom().Rotation == nil {
		return
	}
	name := serverNames[i]
	k := s.keys[i]
	if !k.replaced {
		do(name+" gets new files", func(n *state) bool { n.keys[i].replaced = true; return true })
	}
	if !k.forgot && w.can(s, "lose") {
		do(name+" loses the key", func(n *state) bool { // it crashes, or its files change while it is stopped
			n.faults--
			n.keys[i] = keyring{replaced: true, forgot: true}
			n.unlucky = true
			return true
		})
	}
	if w.mustKeep(s, i) {
		do(name+" keeps the key", func(n *state) bool {
			_ = n.change(func(d *document.Document) error {
				domain(d).Succession().Predecessor().Key = []byte("sealed")
				return nil
			})
			n.srv[i].doc = n.doc
			return true
		})
	} else if k.replaced && !k.forgot && domain(s.srv[i].doc).Rotation != nil {
		do(name+" restarts with new files", func(n *state) bool { n.keys[i].forgot = true; return true })
	}
}

// fileEvidence adds what the leader, which is a, knows of its files and keys.
func (w *model) fileEvidence(s *state, e *Evidence) {
	if w.source != "files" {
		return
	}
	e.CannotSign = !s.canSign(0)
	e.Files = []string{oldRoot}
	if s.keys[0].replaced {
		e.Files = []string{newRoot}
	}
}

// busy reports whether a server has something to do. In a prompt model, no time passes until none has.
func (w *model) busy(s *state) bool {
	for _, label := range []string{"a keeps the key", "b keeps the key", "b reads", "b writes", "drive"} {
		if len(w.steps(s, label)) > 0 {
			return true
		}
	}
	return false
}

// countOutage is called when a minute passes.
func (w *model) countOutage(s *state) {
	if r := s.dom().Rotation; w.prompt && r != nil && !r.HasSigned() && !s.canSign(0) && !s.canSign(1) {
		s.outage++
	} else {
		s.outage = 0
	}
}

// checkKeys describes a key that is missing when it should not be.
func (w *model) checkKeys(s *state) string {
	if time.Duration(s.outage)*time.Minute > lostKeyWait {
		return fmt.Sprintf("no server has signed for %d minutes, although the successor could", s.outage)
	}
	if from := s.dom().Succession().Predecessor(); w.source == "files" && from != nil && !s.unlucky && !s.anyoneHas(from) {
		return "the predecessor's key is lost, although no server crashed"
	}
	return ""
}

// checkPolicyOverride describes a step in which the leader gave up on a predecessor that could still sign.
func (s *state) checkPolicyOverride(before *state) string {
	was := before.dom().Rotation
	is := s.dom().Rotation
	if was == nil || is == nil || len(is.Overrides) <= len(was.Overrides) ||
		is.Overrides[len(is.Overrides)-1].Actor != "policy" || !before.anyoneHas(before.dom().Succession().Predecessor()) {
		return ""
	}
	return "invariant 4: the leader skips the gates, although a server has the predecessor's key"
}
