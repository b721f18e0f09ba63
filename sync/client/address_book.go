package client

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// lookupTime limits the wait for all names. After the first address, lookupMore limits the wait for the others.
	lookupTime = 3 * time.Second
	lookupMore = 500 * time.Millisecond
	// lookupLimit limits a lookup itself. It outlasts the call that started it, because a resolver waits 5 s for a dead
	// name server before it asks the next one. A late answer serves the following call.
	lookupLimit = 30 * time.Second
)

var errLookupTimeout = errors.New("DNS lookup timed out")

// addressBook resolves server names, and falls back to a name's last addresses while its lookup fails, so that a DNS
// outage does not stop renewals. A stale address is harmless: a server is verified before it gets a credential.
type addressBook struct {
	logger *slog.Logger // optional

	mu    sync.Mutex           // the addresses from each name's last successful lookup
	last  map[string][]Address // the names whose fallback was logged
	stale map[string]bool      // the fallback was logged
}

// resolve looks up all names at once. It returns their addresses, and the lookups that failed.
func (b *addressBook) resolve(ctx context.Context, r *net.Resolver, names []string) (all []Address, failed Failures) {
	type result struct {
		name string
		all  []Address
		err  error
	}
	results := make(chan result, len(names))
	for _, name := range names {
		go func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupLimit)
			defer cancel()
			all, err := lookup(ctx, r, name)
			if err == nil {
				b.remember(name, all)
			}
			results <- result{name, all, err}
		}()
	}
	waiting, stop := context.WithTimeout(ctx, lookupTime)
	defer stop()
	var more <-chan time.Time
	for pending := slices.Clone(names); len(pending) > 0; {
		select {
		case r := <-results:
			pending = slices.DeleteFunc(pending, func(name string) bool { return name == r.name })
			if r.err != nil {
				failed = append(failed, Failure{r.name, r.err})
			} else if all = append(all, r.all...); more == nil {
				more = time.After(lookupMore)
			}
			continue
		case <-more:
		case <-waiting.Done():
		}
		for _, name := range pending {
			failed = append(failed, Failure{name, errLookupTimeout})
		}
		break
	}
	if ctx.Err() != nil {
		return all, failed
	}
	return append(all, b.recall(names, failed)...), failed
}

// remember records the result of a successful lookup.
func (b *addressBook) remember(name string, all []Address) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.last == nil {
		b.last = map[string][]Address{}
		b.stale = map[string]bool{}
	}
	b.last[name] = all
}

// recall returns the last addresses of the names that failed, and warns once per outage.
func (b *addressBook) recall(names []string, failed Failures) (all []Address) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, name := range names {
		i := slices.IndexFunc(failed, func(f Failure) bool { return f.Who == name })
		if i < 0 || len(b.last[name]) == 0 {
			delete(b.stale, name)
			continue
		}
		if !b.stale[name] && b.logger != nil {
			b.logger.Warn("cannot resolve the server's name; using its last known addresses",
				"server", name, "reason", failed[i].Err.Error())
		}
		b.stale[name] = true
		all = append(all, b.last[name]...)
	}
	return all
}
