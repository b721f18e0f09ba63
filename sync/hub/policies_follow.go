package hub

import "github.com/chancery-project/chancery/policy"

// changeNotifier is a PolicySubscription that needs no goroutine to wait for its changes.
type changeNotifier interface {
	// OnChange sets a function to call after each change of the set. It does not block or call the source.
	OnChange(func())
}

// follow subscribes to an item's policies. The caller holds mu.
func (d *PolicyRegistry) follow(it *policyItem) {
	if it.stream.machine != nil {
		it.subscription = d.followMachine(it)
	} else {
		it.subscription = d.source.Subscribe(it.workload())
	}
	if n, ok := it.subscription.(changeNotifier); ok {
		n.OnChange(it.announce)
	} else {
		it.subscription = d.watch(it, it.subscription)
	}
	if it.current() != nil {
		it.announce()
	}
}

// announce makes the next call of Parts look at the item's set.
func (it *policyItem) announce() {
	it.changed.Store(true)
	it.stream.wake()
}

// current returns the item's set, or nil while it is not known.
func (it *policyItem) current() *policy.Set {
	set, _, _ := it.subscription.Set()
	return set
}

// watchedSubscription is a subscription whose changes a goroutine waits for.
type watchedSubscription struct {
	PolicySubscription
	closed chan struct{}
}

func (a watchedSubscription) Close() {
	close(a.closed)
	a.PolicySubscription.Close()
}

// watch announces the changes of a subscription that is no changeNotifier, until the result is closed.
func (d *PolicyRegistry) watch(it *policyItem, s PolicySubscription) PolicySubscription {
	a := watchedSubscription{s, make(chan struct{})}
	_, _, changed := s.Set()
	go func() {
		for {
			select {
			case <-a.closed:
				return
			case <-changed:
			}
			d.mu.Lock()
			select {
			case <-a.closed:
			default:
				_, _, changed = s.Set()
				it.announce()
			}
			d.mu.Unlock()
		}
	}()
	return a
}
