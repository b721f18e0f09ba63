package selector

import (
	"errors"
	"os"
	"os/user"
	"sync"
	"time"
)

// accountLifetime limits the use of an answer while its file is unchanged, because a build with cgo may have got it
// from another source, such as LDAP.
const accountLifetime = time.Minute

// The cached lookups of the machine's accounts. Without a cache, each would read its file once for each registration in
// each call.
var (
	uidByName = accountCache{file: "/etc/passwd", lookup: accountLookup[user.UnknownUserError](
		user.Lookup, func(u *user.User) string { return u.Uid })}
	userByUID = accountCache{file: "/etc/passwd", lookup: accountLookup[user.UnknownUserIdError](
		user.LookupId, func(u *user.User) string { return u.Username })}
	gidByName = accountCache{file: "/etc/group", lookup: accountLookup[user.UnknownGroupError](
		user.LookupGroup, func(g *user.Group) string { return g.Gid })}
	groupByGID = accountCache{file: "/etc/group", lookup: accountLookup[user.UnknownGroupIdError](
		user.LookupGroupId, func(g *user.Group) string { return g.Name })}
)

// accountLookup returns a function that finds one field of an account. An account that does not exist is no error,
// and yields "": no process runs as it.
func accountLookup[Unknown error, Account any](
	find func(string) (Account, error), field func(Account) string,
) func(string) (string, error) {
	return func(key string) (string, error) {
		account, err := find(key)
		if _, unknown := errors.AsType[Unknown](err); unknown {
			return "", nil
		}
		if err != nil {
			return "", &Error{ReasonAccountLookup, err}
		}
		return field(account), nil
	}
}

// accountCache remembers the answers of a lookup until its file changes.
type accountCache struct {
	file   string
	lookup func(key string) (string, error)

	mu      sync.Mutex  // guards the rest
	version fileVersion // of the file when the cache was last emptied
	since   time.Time   // when the cache was last emptied
	answers *sync.Map   // by key
}

// get returns the lookup's answer. It does not remember an error.
func (c *accountCache) get(key string) (string, error) {
	answers := c.current()
	if answer, known := answers.Load(key); known {
		return answer.(string), nil
	}
	answer, err := c.lookup(key)
	if err == nil {
		answers.Store(key, answer)
	}
	return answer, err
}

// current returns the answers that are valid for the file as it is now. If a later change of the file could go
// unnoticed, it returns an empty map that is not kept.
func (c *accountCache) current() *sync.Map {
	info, err := os.Stat(c.file)
	if err != nil {
		return new(sync.Map)
	}
	version, settled := versionOf(info)
	if !settled {
		return new(sync.Map)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if version != c.version || time.Since(c.since) > accountLifetime {
		c.version = version
		c.since = time.Now()
		c.answers = new(sync.Map)
	}
	return c.answers
}
