package client

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/trust"
)

// callCredentials are the credentials of one call.
type callCredentials struct {
	own   *trust.Identity // nil for none
	token string          // "" for none
}

// streamConnection returns the stream's connection if the server requested the renewal of the current SVID, or else
// nil. The call needs a token, because the connection's client certificate may be an older one.
func (c *Client) streamConnection(who callCredentials) *Connection {
	if who.own == nil || who.token == "" {
		return nil
	}
	if s := c.active.For(who.own.Leaf()); c.usable(s) {
		return s
	}
	return nil
}

// usable reports whether there is a connection, and no reason to prefer another server.
func (c *Client) usable(s *Connection) bool { return s != nil && (s.Only || !c.servers.Avoids(s.To)) }

// callOverStream runs a call on the stream's connection. The result is final if another connection would not change
// it. Otherwise the caller proceeds as usual, and a server that failed is tried last.
func (c *Client) callOverStream(ctx context.Context, s *Connection, do callFunc) (final bool, err error) {
	// With several servers, one that hangs delays the call no longer than one that is unreachable.
	limit := connectTime
	if s.Only {
		limit = answerTime
	}
	within, cancel := context.WithTimeout(ctx, attempt{}.share(ctx, limit, 2))
	defer cancel()
	err = do(withPreference(within, c.prefersSynced()), s.Conn, attempt{last: true, left: 1, all: 1})
	r, refused := errors.AsType[*Refused](err)
	switch {
	case err == nil:
		return true, nil
	// A denial is final, except Unauthenticated: a new connection presents the newest SVID, which may work where the
	// token does not.
	case refused && !retryable(err) && r.Code != codes.Unauthenticated:
		c.servers.Record(s.To, avoids(err))
		return true, err
	case retryable(err):
		c.servers.Record(s.To, true)
	}
	c.config.Logger.Debug("renewal over the Sync connection failed; opening a new connection",
		"server", s.To.String(), "reason", err.Error())
	return false, err
}
