package machine

import (
	"bytes"
	"errors"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/proof"
)

// candidate is a machine whose credential has been verified.
type candidate struct {
	name       string
	machine    document.Machine // without UID and times
	credential string           // identifies it in the audit log
	lifetime   time.Duration    // of the enrollment; 0 for no limit
	share      int              // see storedState.add
	replaces   bool             // whether it may replace an earlier enrollment of the same subject

	// check returns a denial if the stored rows do not allow the credential. Otherwise it reports whether the
	// credential has been used.
	check func(v rows.Reader, now time.Time) (used bool, denial *csr.Denial)
	// spend records the use of the credential.
	spend func(tx *rows.Tx, now time.Time)
}

// errRetried means that an earlier call has enrolled the same key with the same credential.
var errRetried = errors.New("already enrolled")

// admit returns nil if the stored rows let the candidate enroll, and otherwise errRetried or a *csr.Denial.
func (c *candidate) admit(v rows.Reader, now time.Time) error {
	used, denial := c.check(v, now)
	existing := live(v, c.name, now)
	sameSubject := existing != nil && existing.Method == c.machine.Method && existing.Subject == c.machine.Subject
	switch {
	case denial != nil:
		return denial
	case used && sameSubject && bytes.Equal(existing.Key, c.machine.Key):
		return errRetried
	case used:
		return deny(codes.Unauthenticated, csr.ReasonTokenReplayed,
			"the token has already enrolled a machine; each enrollment needs a new one")
	case existing != nil && !(sameSubject && c.replaces):
		return deny(codes.AlreadyExists, csr.ReasonMachineName,
			"another machine has been enrolled as %s since %s; %s", c.name, text.Time(existing.Enrolled),
			replaceAdvice(c.name, existing))
	}
	return nil
}

// admitNow calls admit with a consistent snapshot of the table.
func (c *candidate) admitNow(t *rows.Table) (err error) {
	t.Read(func(v rows.Reader) { err = c.admit(v, time.Now()) })
	return err
}

// checkInstance lets only the first enrollment of an EC2 instance succeed, across all methods. Every process on the
// instance can read its document, so a second enrollment proves nothing. retried is set if the same key has already
// enrolled.
func (c *candidate) checkInstance(v rows.Reader, now time.Time) (retried bool, _ *csr.Denial) {
	for _, have := range rows.Machines.Find(v, rows.OfInstance(c.machine.Subject)) {
		switch m := have.Value; {
		case m.Expired(now):
		case have.Name == c.name && m.Method == c.machine.Method && bytes.Equal(m.Key, c.machine.Key):
			retried = true
		default:
			return false, deny(codes.AlreadyExists, proof.ReasonInstanceEnrolled,
				"this instance has been enrolled as machine %s since %s; %s", have.Name, text.Time(m.Enrolled),
				replaceAdvice(have.Name, m))
		}
	}
	return retried, nil
}

// replaceAdvice tells an admin how to let another machine take the name or the subject of an enrolled one.
func replaceAdvice(name string, m *document.Machine) string {
	advice := "an admin can run `chancery machine evict " + name + "`"
	if m.Method != methodJoinToken {
		advice += ", and then `chancery machine allow " + name + "`"
	}
	return advice
}
