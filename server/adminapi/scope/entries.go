package scope

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/machine/registrations"
	"github.com/chancery-project/chancery/trust/idpath"
)

// ReasonOutOfScope is that of every rejection by a scope.
const ReasonOutOfScope = "OUT_OF_SCOPE"

// Reject returns the rejection of a call that reaches beyond the caller's scopes.
func Reject(format string, args ...any) *access.Rejection {
	message := fmt.Sprintf(format, args...)
	return &access.Rejection{Code: codes.PermissionDenied, Reason: ReasonOutOfScope, Message: message}
}

// Outside rejects a value unless the scope has it. The message does not depend on what others have stored.
func Outside(has bool, what, value string, allowed any) *access.Rejection {
	if has {
		return nil
	}
	return Reject("%s %.260q is outside your scope, which has %v", what, value, allowed)
}

// checkPath rejects the path of an ID unless the scope has it. The scope must also have each namespace and account for
// which policies would take the path: /shop/ns/pay/sa/db would pass as the account db of namespace pay.
func (s *scope) checkPath(path string) *access.Rejection {
	if refused := Outside(s.hasPath(path), "the path", path, s.paths); refused != nil {
		return refused
	}
	for o := range idpath.Owners(path) {
		if !s.mayStandFor(o) {
			return Reject("policies take the path %.260q for %.300s, which is outside your scope; add no "+
				"further segment ns or sa to %v", path, o, s.paths)
		}
	}
	return nil
}

func (s *scope) checkName(name string) *access.Rejection {
	return Outside(s.HasMachine(name), "the machine name", name, s.machines)
}

func (s *scope) checkGroup(group string) *access.Rejection {
	return Outside(group == "" || s.HasGroup(group), "the group", group, s.groups)
}

// checkEntry rejects an entry unless all its values are within the scope.
func (s *scope) checkEntry(name string, entry any) *access.Rejection {
	switch e := entry.(type) {
	case *document.Machine:
		return cmp.Or(s.checkName(name), s.checkGroup(e.Group), s.checkPath(e.Path))
	case *document.JoinToken:
		return cmp.Or(s.checkName(e.Name), s.checkGroup(e.Group), s.checkPath(e.Path))
	case *document.Eviction:
		if e.Subject != "" {
			return Reject("only an admin may block a subject, because machines outside your scope may share it")
		}
		return s.checkName(name)
	case *document.Registration:
		refused := cmp.Or(s.checkPath(e.Path), s.checkGroup(e.Group))
		if e.Machine != "" {
			refused = cmp.Or(refused, s.checkName(e.Machine))
		}
		for _, dns := range e.DNSNames {
			refused = cmp.Or(refused, Outside(s.hasDNSName(dns), "the DNS name", dns, s.suffixes))
		}
		hasCommonName := e.CommonName == "" || s.hasCommonName(e.CommonName)
		return cmp.Or(refused, Outside(hasCommonName, "the common name", e.CommonName, s.commonNames))
	}
	return Reject("only an admin may make this change")
}

var _ registrations.Scope = (*scope)(nil)

// CheckRegistration rejects a registration outside the scope. The transaction would reject it too, but only after other
// checks, whose messages may describe the entries of others. A registration without a machine or group stands for an
// identity to mint, which the scope must also allow.
func (s *scope) CheckRegistration(r *document.Registration) *access.Rejection {
	if refused := s.checkEntry("", r); refused != nil {
		return refused
	}
	if minted := r.Machine == "" && r.Group == ""; minted && !s.mintable.Shows("", r) {
		return Reject("the path %.260q or a requested name belongs to a scope that may not mint; ask an admin to mint "+
			"the SVID, or to set scopes[].mint to true in the servers' config", r.Path)
	}
	return nil
}

// Shows reports whether the caller may read an entry: all its values must be within the scope.
func (s *scope) Shows(name string, entry any) bool { return s.checkEntry(name, entry) == nil }

// Check returns an error unless the caller may make all writes of a transaction.
func (s *scope) Check(all rows.Reader, writes []rows.Write) error {
	t := s.targets(all)
	for _, w := range writes {
		if refused := t.checkWrite(w); refused != nil {
			return refused
		}
	}
	return nil
}

// targets finds the machine names and groups of a scope that are closed to it. A name or group is closed while an entry
// Outside the scope uses it too, because the scope's admin could then obtain or block that entry's identity.
type targets struct {
	*scope
	all        rows.Reader
	outOfScope map[rows.Tag]bool // caches the results of hasOutOfScope
}

func (s *scope) targets(all rows.Reader) targets { return targets{s, all, map[rows.Tag]bool{}} }

// checkWrite rejects a write unless the entry is within the scope before and after it, and the machine or group that it
// affects is not closed.
func (t targets) checkWrite(w rows.Write) *access.Rejection {
	// Entries that hold only a time are markers, which the store writes together with another entry.
	if _, isMarker := w.After.(*time.Time); isMarker && strings.HasPrefix(w.Name, rows.EvictedID("")) {
		return nil // it accompanies the deletion of a machine, which is checked
	}
	if _, isMarker := cmp.Or(w.After, w.Before).(*time.Time); isMarker && strings.HasPrefix(w.Name, rows.UpdatedID("")) {
		return nil // it accompanies the change of a registration, which is checked
	}
	if w.After != nil {
		if refused := t.checkEntry(w.Name, w.After); refused != nil {
			return refused
		}
	}
	if w.Before != nil && !t.Shows(w.Name, w.Before) {
		return closed(true, "entry", w.Name)
	}
	switch e := w.After.(type) {
	case *document.JoinToken:
		return cmp.Or(t.checkMachine(e.Name), t.checkGrants(e.Group))
	case *document.Registration:
		if e.Group == "" {
			return t.checkMachine(e.Machine)
		}
		members := hasOutOfScope(t, rows.Machines, rows.InGroup(e.Group))
		return cmp.Or(t.checkGrants(e.Group), closed(members, "group", e.Group))
	case *document.Machine:
		return Reject("only an enrollment may store a machine")
	}
	switch w.Before.(type) {
	case *document.Machine, *document.Eviction:
		return t.checkMachine(w.Name)
	}
	return nil
}

// checkMachine rejects a machine name under which an identity outside the scope is or would be issued.
func (t targets) checkMachine(name string) *access.Rejection {
	m := rows.Machines.Get(t.all, name)
	hidden := m != nil && !t.Shows(name, m)
	outOfScope := hidden || hasOutOfScope(t, rows.JoinTokens, rows.UnusedFor(name)) ||
		hasOutOfScope(t, rows.Registrations, rows.OnMachine(name))
	if refused := cmp.Or(t.checkName(name), closed(outOfScope, "machine", name)); refused != nil || m == nil {
		return refused
	}
	return t.checkGrants(m.Group)
}

// checkGrants rejects a group that has a registration outside the scope.
func (t targets) checkGrants(group string) *access.Rejection {
	return closed(group != "" && hasOutOfScope(t, rows.Registrations, rows.OnGroup(group)), "group", group)
}

// hasOutOfScope reports whether an entry with a tag is outside the scope.
func hasOutOfScope[T any](t targets, kind rows.Kind[T], tag rows.Tag) bool {
	outOfScope, known := t.outOfScope[tag]
	if !known {
		outOfScope = slices.ContainsFunc(kind.Find(t.all, tag),
			func(e rows.Entry[T]) bool { return !t.Shows(e.Name, e.Value) })
		t.outOfScope[tag] = outOfScope
	}
	return outOfScope
}

// closed returns the rejection for a closed name if outOfScope is set, and otherwise nil.
func closed(outOfScope bool, what, name string) *access.Rejection {
	if !outOfScope {
		return nil
	}
	return Reject("%s %s is also used outside your scope, so only an admin may change or diagnose it", what, name)
}
