package meshsync

import "github.com/chancery-project/chancery/policy"

// follow subscribes to an item's policies. The caller holds mu.
func (d *PolicyRegistry) follow(it *policyItem) {
	if it.stream.machine != nil {
		it.subscription = d.followMachine(it)
	} else {
		it.subscription = d.source.Subscribe(it.workload())
	}
	it.subscription.OnChange(it.announce)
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
