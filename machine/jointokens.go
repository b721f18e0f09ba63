package machine

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/machine/selector"
	"github.com/chancery-project/chancery/trust"
)

// CreateJoinToken creates a single-use token that enrolls one machine. The store gets only the hash of its secret.
func (s *Service) CreateJoinToken(
	ctx context.Context, q *adminv1.CreateJoinTokenRequest,
) (*adminv1.CreateJoinTokenResponse, error) {
	actor, err := s.actorOf(ctx)
	if err != nil {
		return nil, err
	}
	id, t, content, err := s.newToken(q)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	key, err := s.state.bundleKey()
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	d := s.state.document()
	td := s.state.replica.Domain()
	content.TrustDomain = d.CurrentDomain(td).String()
	content.Generation = d.Of(td).Generation
	content.Pin, _ = hex.DecodeString(trust.KeyFingerprint(key))
	content.ServersEndorsed = true
	printed, err := join.EncodeJoinToken(content)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if err := access.Record(ctx, s.log, actor, fmt.Sprintf(
		"join-token create %s: machine %s, path %s, group %q, selectors %q, expires %s",
		id, t.Name, t.Path, t.Group, t.Selectors, text.Time(t.Expires))); err != nil {
		return nil, err
	}
	err = s.state.add(ctx, shareOfNewTokens, func(tx *rows.Tx, now time.Time) error {
		if live(tx, t.Name, now) != nil {
			return fmt.Errorf("machine %s is already enrolled; to replace it, run `chancery machine evict %[1]s` first",
				t.Name)
		}
		rows.JoinTokens.Put(tx, id, t)
		return nil
	})
	if err != nil {
		return nil, access.ChangeError(err, "chancery join-token list")
	}
	return &adminv1.CreateJoinTokenResponse{Token: printed, Info: s.tokenInfo(id, t), Servers: content.Servers}, nil
}

// newToken validates a request, and returns the token's ID, its stored form, and its secret and servers.
func (s *Service) newToken(
	q *adminv1.CreateJoinTokenRequest,
) (id string, t *document.JoinToken, content *adminv1.JoinTokenContent, err error) {
	ttl := q.GetTtl().AsDuration()
	if ttl < time.Second || ttl > maxTokenTTL {
		return "", nil, nil, fmt.Errorf("invalid lifetime %s: a join token lasts from 1s to 30d", text.FlagValue(ttl))
	}
	t = &document.JoinToken{Expires: time.Now().UTC().Add(ttl).Round(time.Second), Group: q.GetGroup()}
	content = &adminv1.JoinTokenContent{Secret: newSecret(t.Expires), Servers: q.GetServers()}
	if len(content.Servers) == 0 {
		content.Servers = s.servers
	}
	if len(content.Servers) == 0 {
		content.Servers = []string{s.address()}
	}
	id, t.Hash = tokenID(content.Secret)
	// The holder must not choose the name, because a name selects registrations.
	t.Name = cmp.Or(q.GetName(), "m-"+id)
	selectors, selectorErr := selector.ParseAll(q.GetSelectors())
	t.Selectors = selectors.Strings()
	var groupErr error
	if t.Group != "" {
		groupErr = checkName("group", t.Group)
	}
	domains := s.state.document().Names(s.state.replica.Domain())
	spiffeID, pathErr := ParseID(cmp.Or(q.GetId(), defaultPath(t.Name)), domains, s.profile)
	t.Path = spiffeID.Path()
	return id, t, content,
		cmp.Or(checkName("name", t.Name), groupErr, pathErr, selectorErr, join.CheckServers(content.Servers))
}

// tokenInfo returns a join token as the admin API shows it.
func (s *Service) tokenInfo(id string, t *document.JoinToken) *adminv1.JoinTokenInfo {
	spiffeID, _ := s.state.id(t.Path)
	return &adminv1.JoinTokenInfo{
		Id: id, Name: t.Name, SpiffeId: spiffeID.String(), Group: t.Group, Selectors: t.Selectors,
		Expires: timestamppb.New(t.Expires), Used: !t.Used.IsZero(),
	}
}

// ListJoinTokens returns one page of the join tokens, without their secrets.
func (s *Service) ListJoinTokens(
	ctx context.Context, q *adminv1.ListJoinTokensRequest,
) (*adminv1.ListJoinTokensResponse, error) {
	if err := access.RecordedRead(ctx, s.actorOf, s.recordRead, "join-token list"); err != nil {
		return nil, err
	}
	page, next, err := rows.JoinTokens.Page(s.state.rows.For(ctx), q.GetPageToken(), int(q.GetPageSize()))
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	resp := &adminv1.ListJoinTokensResponse{NextPageToken: next}
	for _, t := range page {
		resp.Tokens = append(resp.Tokens, s.tokenInfo(t.Name, t.Value))
	}
	return resp, nil
}

// DeleteJoinToken deletes a join token that has not been used.
func (s *Service) DeleteJoinToken(
	ctx context.Context, q *adminv1.DeleteJoinTokenRequest,
) (*adminv1.DeleteJoinTokenResponse, error) {
	id := q.GetId()
	// A mistaken argument may be a whole token, so it is refused before it is logged.
	if b, err := hex.DecodeString(id); err != nil || len(b) != 6 {
		return nil, status.Error(codes.InvalidArgument, "expected a token's ID from `chancery join-token list`")
	}
	if err := access.Audited(ctx, s.actorOf, s.log, "join-token delete "+id); err != nil {
		return nil, err
	}
	err := s.state.rows.Change(ctx, func(tx *rows.Tx) error {
		switch t := rows.JoinTokens.Get(tx, id); {
		case t == nil:
			return fmt.Errorf("there is no join token %s; `chancery join-token list` prints them", id)
		case !t.Used.IsZero():
			return fmt.Errorf("join token %s has already enrolled machine %s and cannot be used again; to remove the "+
				"machine, run `chancery machine evict %[2]s`", id, t.Name)
		}
		rows.JoinTokens.Delete(tx, id)
		return nil
	})
	if err != nil {
		return nil, access.ChangeError(err, "chancery join-token list")
	}
	return new(adminv1.DeleteJoinTokenResponse), nil
}
