package dev

import (
	"context"
	"fmt"
	"log/slog"
	"os/user"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/csr/client"
	"github.com/chancery-project/chancery/internal/agent"
	"github.com/chancery-project/chancery/internal/agent/jwtsvid"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/trust"
)

// maxUsers bounds the identities that one dev process keeps.
const maxUsers = 100

// usersConfig configures users.
type usersConfig struct {
	tokens  *tokens
	client  client.Config // domain, ID and token are set per user
	logger  *slog.Logger
	observe func(error) // called with the result of each renewal
	// notEnforcing lists the agent's consumers that ignore CRLs.
	notEnforcing func() []string
	onChange     func(*trust.Identity) // called with each new SVID
	policies     bool                  // serve the policies of each user's workload
	jwt          *jwtsvid.Cache        // used only with files
	files        string                // path prefix of the per-user cache files; empty for memory only
}

// users gives each Unix user that connects an identity of its own.
type users struct {
	usersConfig
	added chan *member // members that run has not started yet; capacity maxUsers

	mu  sync.Mutex // guards all
	all map[uint32]*member
}

func newUsers(c usersConfig) *users {
	return &users{usersConfig: c, added: make(chan *member, maxUsers), all: map[uint32]*member{}}
}

// member is one user with an identity.
type member struct {
	keeper *agent.Keeper
	source sds.Source
	table  *consumers.Table // nil without cache files
	rules  *agent.Rules     // nil: no policies are served
}

// run renews the identities until ctx is canceled.
func (u *users) run(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for {
		select {
		case <-ctx.Done():
			return g.Wait()
		case m := <-u.added:
			g.Go(func() error { return m.keeper.Run(ctx) })
			if m.rules != nil {
				g.Go(func() error { return m.rules.Table.Run(ctx) })
			}
			g.Go(func() error { u.report(ctx, m.keeper); return nil })
		}
	}
}

// attest identifies a peer by its Unix user.
func (u *users) attest(_ context.Context, p sds.Peer) (sds.Source, error) {
	m, err := u.member(p.UID)
	if err != nil {
		return nil, err
	}
	return m.source, nil
}

// consumers returns the table of a peer's user.
func (u *users) consumers(p sds.Peer) *consumers.Table {
	m, err := u.member(p.UID)
	if err != nil {
		return nil
	}
	return m.table
}

func (u *users) member(uid uint32) (*member, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if m := u.all[uid]; m != nil {
		return m, nil
	}
	if len(u.all) >= maxUsers {
		return nil, &sds.Refused{Reason: "too_many_users", Err: fmt.Errorf("limit of %d users reached", maxUsers)}
	}
	domain, err := trust.ParseDomain(domainName)
	if err != nil {
		return nil, err
	}
	account := accountOf(uid)
	id, err := trust.WorkloadID(domain, namespace, account)
	if err != nil {
		return nil, err
	}
	c := u.client
	c.Domain, c.ID = domain, id
	c.Token = func(context.Context) (string, error) { return u.tokens.token(account) }
	m := new(member)
	if u.files != "" {
		c.Anchor, err = client.OpenAnchor(client.AnchorConfig{File: fmt.Sprintf("%s.bundle.%d", u.files, uid),
			Domain: domain, Logger: u.logger})
		if err != nil {
			return nil, err
		}
		m.table, err = consumers.Open(consumers.Config{File: fmt.Sprintf("%s.consumers.%d", u.files, uid),
			Logger: u.logger})
		if err != nil {
			return nil, err
		}
	}
	if u.policies {
		m.rules = u.enforce(uid, account)
		c.Policies = m.rules.Table
	}
	config := agent.KeeperConfig{Client: c, Logger: u.logger, Observe: u.observe,
		NotEnforcing: u.notEnforcing, Table: m.table}
	if u.files != "" {
		config.EnableJWT(u.jwt, fmt.Sprintf("%s.jwt.%d", u.files, uid))
	}
	m.keeper = agent.NewKeeper(config)
	m.source = agent.SourceOf(m.keeper, nil)
	u.all[uid] = m
	u.added <- m // never blocks: the capacity is maxUsers
	return m, nil
}

// report calls onChange with each new SVID.
func (u *users) report(ctx context.Context, k *agent.Keeper) {
	for last := ""; ; { // an update may change only the roots or CRLs
		id, changed := k.Current()
		if id != nil && id.Serial() != last {
			last = id.Serial()
			u.onChange(id)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// wait returns true once the user has an SVID, or false if ctx is canceled first.
func (u *users) wait(ctx context.Context, uid uint32) (bool, error) {
	m, err := u.member(uid)
	if err != nil {
		return false, err
	}
	for {
		id, changed := m.keeper.Current()
		if id != nil {
			return true, nil
		}
		select {
		case <-ctx.Done():
			return false, nil
		case <-changed:
		}
	}
}

func (u *users) keepers() []*agent.Keeper {
	u.mu.Lock()
	defer u.mu.Unlock()
	var out []*agent.Keeper
	for _, m := range u.all {
		out = append(out, m.keeper)
	}
	return out
}

// accountOf returns the service account name of a user.
func accountOf(uid uint32) string {
	n := strconv.FormatUint(uint64(uid), 10)
	u, err := user.LookupId(n)
	if err != nil {
		return "uid-" + n
	}
	return accountName(u.Username, n)
}

// accountName returns the user name if it is a DNS-1123 label, and otherwise uid-N. No two users get the same name.
func accountName(username, uid string) string {
	if username == "" || len(username) > 63 || strings.Trim(username, "abcdefghijklmnopqrstuvwxyz0123456789-") != "" ||
		username[0] == '-' || username[len(username)-1] == '-' || strings.HasPrefix(username, "uid-") {
		return "uid-" + uid
	}
	return username
}
