package jwtkeys

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

var withAudiences = &Config{Audiences: []AudienceConfig{{"cloud", "1h"}, {"batch", "20m"}, {"bank", "30s"}}}

func TestATokenGetsTheShortestLifetimeOfItsAudiences(t *testing.T) {
	c := Open(must(Parse(withAudiences)), Env{})
	for audiences, want := range map[string]time.Duration{
		"other": 5 * time.Minute, "Cloud": 5 * time.Minute, "cloud": time.Hour, "bank": 30 * time.Second,
		"cloud batch": 20 * time.Minute, "cloud other": 5 * time.Minute, "bank cloud": 30 * time.Second,
	} {
		if got := c.Signer.Lifetime(strings.Fields(audiences), 0); got != want {
			t.Errorf("%s: got %s, want %s", audiences, got, want)
		}
	}
}

func TestAChosenLifetimeCountsUpToMaxTTL(t *testing.T) {
	for _, c := range []struct {
		maxTTL, audience string
		chosen, want     time.Duration
	}{
		{"", "other", time.Hour, 5 * time.Minute},
		{"1m", "other", time.Hour, 5 * time.Minute},
		{"2h", "other", 0, 5 * time.Minute},
		{"2h", "other", time.Hour, time.Hour},
		{"2h", "other", day, 2 * time.Hour},
		{"2h", "bank", time.Hour, 30 * time.Second},
	} {
		s := must(Parse(&Config{MaxTTL: c.maxTTL, Audiences: withAudiences.Audiences}))
		if got := Open(s, Env{}).Signer.Lifetime([]string{c.audience}, c.chosen); got != c.want || got > s.LongestTTL() {
			t.Errorf("%v: got %s, with keys for %s", c, got, s.LongestTTL())
		}
	}
}

func TestInvalidAudiences(t *testing.T) {
	for message, audiences := range map[string][]AudienceConfig{
		"jwt.audiences[0] needs a name and a ttl":            {{"", "1h"}},
		"jwt.audiences[1] needs a name and a ttl":            {{"a", "1h"}, {"b", ""}},
		`jwt.audiences[1]: the audience "a" is listed twice`: {{"a", "1h"}, {"a", "1h"}},
		"jwt.audiences[0].ttl: 1s must be between":           {{"a", "1s"}},
		"jwt.audiences[0].ttl: 25h must be between":          {{"a", "25h"}},
		"jwt.keyLifetime: 2h must be between 3h":             {{"a", "3h"}},
	} {
		_, err := Parse(&Config{KeyLifetime: "2h", Audiences: audiences})
		if !strings.Contains(fmt.Sprint(err), message) {
			t.Errorf("got %v, want %q", err, message)
		}
	}
}

func TestAKeyOutlivesTheTokensOfEveryAudience(t *testing.T) {
	bubble(t, func(t *testing.T, f *fleet) {
		a := f.add("a", &Config{})
		f.after(0)
		f.restart(a, withAudiences)
		if ttl := must(a.c.Signer.Active()).TTL; ttl != 5*time.Minute {
			t.Fatalf("a lifetime of %s is allowed before the document has it", ttl)
		}
		f.after(0)
		if ttl := must(a.c.Signer.Active()).TTL; ttl != time.Hour {
			t.Fatalf("the longest lifetime is %s", ttl)
		}
		f.restart(a, &Config{})
		a.rotate(t)
		f.after(0)
		f.after(time.Hour + time.Minute - time.Second)
		f.expect("while a token of a former audience may be valid", "retiring active")
		f.after(time.Second)
		f.expect("after that", "active")
	})
}
