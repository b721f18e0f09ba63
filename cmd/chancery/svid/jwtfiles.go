package svid

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/spiffe/go-spiffe/v2/bundle/jwtbundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
)

// A watcher asks again after a third of a token's remaining lifetime. The agent renews it at half of its lifetime, so
// the second request gets a new one.
const (
	refreshDivisor = 3
	minRefresh     = 500 * time.Millisecond
	maxRefresh     = time.Minute // timers do not follow a jump of the wall clock
)

// jwtSink writes a JWT-SVID and its bundle.
type jwtSink struct {
	sink
	audiences []string
	shown     string // the last token that was reported
}

// refresh writes the current token and keys, passes the token's expiry to written, and reloads the program.
func (s *jwtSink) refresh(ctx context.Context, written func(expires time.Time)) error {
	selected, err := s.selectJWTs(ctx, s.audiences)
	if err != nil {
		return err
	}
	var bundles *jwtbundle.Set // fetched after the token, so they have its key
	err = s.callJWT(ctx, func(ctx context.Context, c *workloadapi.Client) (err error) {
		bundles, err = c.FetchJWTBundles(ctx)
		return err
	})
	if err == nil {
		err = s.open()
	}
	if err != nil {
		return err
	}
	ids := collect.Map(selected, func(svid jwtJSON) spiffeid.ID { return spiffeid.RequireFromString(svid.SPIFFEID) })
	i, err := s.kept(ids, s.tokenOrigins)
	if err != nil {
		return err
	}
	svid := selected[i]
	keys, err := keySet(bundles, ids[i].TrustDomain(), s.federated)
	if err == nil {
		err = s.writer.WriteJWT(svid.Token, keys)
	}
	if err != nil {
		return err
	}
	written(svid.Expires)
	s.announce(true)
	if svid.Token != s.shown {
		s.shown = svid.Token
		err = s.report(svid)
	}
	return cmp.Or(s.writer.Reload(ctx), err)
}

// report prints a written JWT-SVID without the token, because the output of a writer usually goes to a log.
func (s *jwtSink) report(svid jwtJSON) (err error) {
	svid.Token = ""
	all := map[string]any{"svids": []jwtJSON{svid}}
	switch {
	case s.format == "json" && s.watching:
		return json.NewEncoder(s.out).Encode(all)
	case s.format == "json":
		return process.WriteJSON(s.out, all)
	}
	_, err = fmt.Fprintf(s.out, "%s\n  JWT-SVID valid until %s\n", svid.SPIFFEID, text.Time(svid.Expires))
	return err
}

// keySet encodes a trust domain's keys, and on request the federated ones, as one JWK Set in a stable order. The keys
// have no "use", because JOSE libraries reject "jwt-svid".
func keySet(bundles *jwtbundle.Set, own spiffeid.TrustDomain, federated bool) ([]byte, error) {
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	add := func(b *jwtbundle.Bundle) {
		keys := b.JWTAuthorities()
		for _, id := range slices.Sorted(maps.Keys(keys)) {
			if len(set.Key(id)) == 0 { // a federated key must not shadow a local one
				set.Keys = append(set.Keys, jose.JSONWebKey{Key: keys[id], KeyID: id})
			}
		}
	}
	if b, ok := bundles.Get(own); ok {
		add(b)
	}
	for _, b := range bundles.Bundles() { // sorted by trust domain
		if federated {
			add(b)
		}
	}
	data, err := json.MarshalIndent(set, "", "  ")
	return append(data, '\n'), err
}

// writeJWT implements `svid fetch --jwt --write`.
func (f *flags) writeJWT(ctx context.Context, out, stderr io.Writer, audiences []string) error {
	s := &jwtSink{sink: sink{flags: f, out: out, stderr: stderr}, audiences: audiences}
	defer s.close()
	return s.refresh(ctx, func(time.Time) {})
}

// watchJWT refreshes the files before the token expires, and whenever the keys change, as they do after a taint.
func (f *flags) watchJWT(ctx context.Context, out, stderr io.Writer, audiences []string) error {
	f.watching = true
	client, addr, err := f.connect(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	s := &jwtSink{sink: sink{flags: f, out: out, stderr: stderr}, audiences: audiences}
	if err := s.open(); err != nil {
		return err
	}
	defer s.close()
	following, stop := context.WithCancel(ctx)
	jobs := make(chan func() error, 1)
	var job func() error
	submit := func() {
		select {
		case jobs <- job:
		default: // one is waiting
		}
	}
	timer := time.AfterFunc(time.Hour, submit) // each written token resets it
	defer timer.Stop()
	job = func() error {
		return s.refresh(following, func(expires time.Time) { // before the reload, which may fail or hang
			timer.Reset(min(max(time.Until(expires)/refreshDivisor, minRefresh), maxRefresh))
		})
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() { s.writer.Run(following, jobs) })
	err = client.WatchJWTBundles(ctx, keyWatcher{submit, func(err error) {
		s.warn(fmt.Errorf("%w; retrying", explain(addr, err)))
	}})
	if ctx.Err() != nil {
		return nil // an interrupt is the normal way to stop watching
	}
	return explain(addr, err)
}

// keyWatcher adapts two functions to workloadapi.JWTBundleWatcher.
type keyWatcher struct {
	update func()
	fail   func(error)
}

// OnJWTBundlesUpdate implements workloadapi.JWTBundleWatcher.
func (w keyWatcher) OnJWTBundlesUpdate(*jwtbundle.Set) { w.update() }

// OnJWTBundlesWatchError implements workloadapi.JWTBundleWatcher. The client retries by itself.
func (w keyWatcher) OnJWTBundlesWatchError(err error) {
	if status.Code(err) != codes.Canceled {
		w.fail(err)
	}
}
