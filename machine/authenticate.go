package machine

import (
	"context"
	"crypto/sha256"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/machine/join"
)

// Authenticator verifies the tokens of enrolled machines. It implements csr.Machines, and is safe for concurrent use.
type Authenticator struct {
	state    storedState
	reload   *reloader
	contacts *contacts
	dropped  *Dropped
	verified tokenCache
}

// Authenticate identifies a machine by a token that it has signed with its enrolled key, and records the contact. It
// implements csr.Machines.
func (a *Authenticator) Authenticate(ctx context.Context, token string) (csr.Caller, error) {
	c, err := a.verify(ctx, token)
	var m *document.Machine
	if err == nil {
		m, err = a.enrolled(c.Name, c.UID)
	}
	if err != nil {
		if d, ok := errors.AsType[*csr.Denial](err); ok && d.Reason == csr.ReasonMachineUnknown {
			a.dropped.record(c)
		}
		return csr.Caller{}, err
	}
	if err := c.CheckTime(time.Now()); err != nil {
		return csr.Caller{}, deny(codes.Unauthenticated, csr.ReasonTokenExpired, "%v", err)
	}
	a.contacts.returned(c.Name, m)
	id, err := a.state.id(m.Path)
	// Expiry is the enrollment's and not the token's: a stream need not reconnect for a new token, because an eviction
	// closes it.
	return csr.Caller{ID: id, Machine: c.Name, MachineUID: c.UID, Expiry: m.Expires}, err
}

// Seen records that an authenticated machine is still connected. Open streams call it regularly.
func (a *Authenticator) Seen(name, uid string) { a.contacts.record(name, uid) }

// verify returns the claims of a token that is signed by the key of the enrollment that it names.
func (a *Authenticator) verify(ctx context.Context, token string) (join.Claims, error) {
	sum := sha256.Sum256([]byte(token))
	if c, ok := a.verified.get(sum); ok {
		return c, nil
	}
	t, err := join.ParseToken(token)
	if err != nil {
		return join.Claims{}, deny(codes.Unauthenticated, csr.ReasonTokenMalformed, "%v", err)
	}
	version := a.state.document().Version // read before the lookup, so that the lookup is at least as new
	m, err := a.enrolled(t.Name, t.UID)
	if err != nil && t.Version > version { // the machine may have enrolled at a replica that is ahead
		if err = a.reload.catchUp(ctx); err == nil {
			m, err = a.enrolled(t.Name, t.UID)
		}
	}
	if err != nil {
		return t.Claims, err
	}
	if t.Verify(m.Key) != nil {
		return t.Claims, deny(codes.Unauthenticated, csr.ReasonTokenSignature,
			"the token is not signed by the key of machine %s", t.Name)
	}
	a.verified.put(sum, t.Claims)
	return t.Claims, nil
}

// Enrolled returns a denial unless the machine with this name and UID is still enrolled. It implements csr.Machines.
func (a *Authenticator) Enrolled(name, uid string) error {
	if rows.Enrolled(a.state.rows, name, uid, time.Now()) {
		return nil
	}
	_, err := a.enrolled(name, uid)
	return err
}

// enrolled returns the machine with this name and UID, or a denial that says why there is none.
func (a *Authenticator) enrolled(name, uid string) (*document.Machine, error) {
	switch m := live(a.state.rows, name, time.Now()); {
	case m == nil:
		return nil, deny(codes.Unauthenticated, csr.ReasonMachineUnknown,
			"machine %.130q is not enrolled: it was evicted or purged, its enrollment expired, or an earlier state "+
				"was restored", name)
	case m.UID != uid:
		return nil, deny(codes.Unauthenticated, csr.ReasonMachineUnknown,
			"machine %s has enrolled again with another key", name)
	default:
		return m, nil
	}
}

// maxCached bounds the tokenCache, which starts over when it is full.
const maxCached = 1 << 14

// tokenCache holds the claims of tokens whose signature was verified, by the token's SHA-256. An enrollment's key never
// changes, so entries cannot go stale.
type tokenCache struct {
	mu     sync.Mutex
	claims map[[sha256.Size]byte]join.Claims
}

func (c *tokenCache) get(sum [sha256.Size]byte) (join.Claims, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	claims, ok := c.claims[sum]
	return claims, ok
}

func (c *tokenCache) put(sum [sha256.Size]byte, claims join.Claims) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.claims == nil || len(c.claims) >= maxCached {
		c.claims = map[[sha256.Size]byte]join.Claims{}
	}
	c.claims[sum] = claims
}
