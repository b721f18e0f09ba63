package vault

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	checkEvery  = 10 * time.Second // of the credential's files, and of a Vault that did not answer
	renewEvery  = 10 * time.Minute // at the latest, so that a revoked token is noticed
	callTimeout = 20 * time.Second
	// A credential is reported in the last tenth of its lifetime, or its last week. Vault Agent replaces its token
	// before that.
	warnDivisor = 10
	warnLongest = 7 * 24 * time.Hour
)

// Maintain renews the token in the token file until ctx is canceled, so that it outlasts the days between two issuers.
// After each check of the credential it calls report, with nil or with what an admin must correct. A Vault that cannot
// be reached is not reported.
func (p *Parent) Maintain(ctx context.Context, report func(error)) {
	var l lease
	task.Loop{}.RunTimed(ctx, func(ctx context.Context) (time.Duration, error) {
		report(p.maintain(ctx, &l, time.Now()))
		if left := time.Until(l.due); left > 0 {
			return min(checkEvery, left), nil
		}
		return checkEvery, nil
	})
}

// lease is what Vault has said about a token.
type lease struct {
	token   string
	expiry  time.Time     // zero if it never expires, or that is unknown
	full    time.Duration // its lifetime when it was created
	due     time.Time     // of the next renewal
	refusal error         // set if Vault has refused to look the token up
	// limited is set if the token has a limit on its uses. Each call here would spend one, so no more are made.
	limited bool
}

// maintain checks the credentials once, and renews the token if that is due. It returns what an admin must correct.
func (p *Parent) maintain(ctx context.Context, l *lease, now time.Time) error {
	own, err := p.endpoint.ClientCertificate()
	if err != nil {
		return err
	}
	var ending error
	if own != nil {
		ending = expiresSoon("the client certificate", own.Leaf.NotAfter, pki.Lifetime(own.Leaf), now)
	}
	if p.config.TokenFile == "" {
		_, err := p.credentials()
		return errors.Join(err, ending)
	}
	token, err := readSecret("Vault token file", p.config.TokenFile)
	if err != nil {
		return err
	}
	if token != l.token {
		*l = lease{token: token}
	}
	if !l.limited && !now.Before(l.due) {
		p.renew(ctx, l, now)
	}
	what := "the token in " + p.config.TokenFile
	if l.limited {
		return fmt.Errorf("%s has a limit on its uses, so it is not renewed; create one without a limit", what)
	}
	if l.refusal != nil {
		return fmt.Errorf("%s cannot be renewed: it has expired, was revoked, or lacks the policy `default`: %w",
			what, l.refusal)
	}
	return errors.Join(expiresSoon(what, l.expiry, l.full, now), ending)
}

// renew looks the token up, renews it if Vault allows that, and updates the lease. After a failure, the lease stays
// due.
func (p *Parent) renew(ctx context.Context, l *lease, now time.Time) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var out struct {
		Data struct {
			TTL       int64 `json:"ttl"`
			Created   int64 `json:"creation_ttl"`
			Renewable bool  `json:"renewable"`
			Uses      int64 `json:"num_uses"`
		} `json:"data"`
		Auth struct {
			TTL int64 `json:"lease_duration"`
		} `json:"auth"`
	}
	err := p.call(ctx, "v1/auth/token/lookup-self", l.token, nil, &out)
	if hasStatus(err, http.StatusForbidden) {
		l.refusal = err
	}
	if err != nil {
		return
	}
	if out.Data.Uses != 0 {
		l.limited = true
		return
	}
	left := time.Duration(out.Data.TTL) * time.Second
	if left == 0 && out.Data.Created == 0 { // a root token
		*l = lease{token: l.token, due: now.Add(renewEvery)}
		return
	}
	l.refusal = nil
	l.expiry = now.Add(left)
	l.full = time.Duration(out.Data.Created) * time.Second
	if out.Data.Renewable {
		if p.call(ctx, "v1/auth/token/renew-self", l.token, struct{}{}, &out) != nil {
			return
		}
		left = time.Duration(out.Auth.TTL) * time.Second
	}
	l.expiry = now.Add(left)
	l.due = now.Add(min(max(left/3, time.Second), renewEvery))
}

// expiresSoon returns an error if a credential has expired, or is within the warning period before its expiry.
func expiresSoon(what string, expiry time.Time, lifetime time.Duration, now time.Time) error {
	switch {
	case expiry.IsZero() || expiry.Sub(now) > min(lifetime/warnDivisor, warnLongest):
		return nil
	case now.Before(expiry):
		return fmt.Errorf("%s expires at %s", what, text.Time(expiry))
	}
	return fmt.Errorf("%s expired at %s", what, text.Time(expiry))
}
