package policyserver

import (
	"slices"

	"github.com/chancery-project/chancery/policy"
)

// jwtState is what an Intake remembers of a RequestAuthentication. It is zero for other kinds.
type jwtState struct {
	lastValid *policy.RequestAuthentication // without fetched keys
	attached  *policy.RequestAuthentication // lastValid with the keys that the attacher was given
	problems  []policy.Problem              // the fetch errors that the attacher was given
}

// wantKeys tells the fetcher which keys are needed. The caller holds mu.
func (in *Intake) wantKeys() {
	var all []*policy.RequestAuthentication
	for _, objects := range in.objects {
		for _, k := range objects {
			if k.jwt.lastValid != nil {
				all = append(all, k.jwt.lastValid)
			}
		}
	}
	in.fetcher.Want(all)
}

// fillKeys returns an object's latest version with its JWT keys, and records that the attacher gets those. The caller
// holds mu.
func (in *Intake) fillKeys(k *tracked) policy.Object {
	o := k.latest.Object
	if o.Request != nil {
		k.jwt.problems = in.fetcher.Problems(o.Request)
		k.jwt.attached = in.fetcher.Fill(o.Request)
		o.Warnings = append(slices.Clone(o.Warnings), k.jwt.problems...)
		o.Request = k.jwt.attached
	}
	return o
}

// Refill updates the attacher for objects whose keys or fetch errors have changed.
func (in *Intake) Refill() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for source, objects := range in.objects {
		var put []policy.Object
		for _, k := range objects {
			put = append(put, in.refill(k)...)
		}
		in.attacher.Change(source, put, nil)
	}
}

// refill returns the versions of an object that the attacher must get, in order. The caller holds mu.
func (in *Intake) refill(k *tracked) []policy.Object {
	if k.jwt.lastValid == nil {
		return nil
	}
	next := in.fetcher.Fill(k.jwt.lastValid)
	valid := k.latest.Request != nil
	newProblems := valid && !slices.Equal(in.fetcher.Problems(k.latest.Request), k.jwt.problems)
	if sameKeys(next, k.jwt.attached) && !newProblems {
		return nil
	}
	if valid {
		return []policy.Object{in.fillKeys(k)}
	}

	// The attacher enforces the last valid version that it was given, and reports the errors of the last of all. So it
	// gets the valid version with the new keys, and then the invalid one again.
	k.jwt.attached = next
	lastValid := k.latest.Object
	lastValid.Request = next
	lastValid.Target = next.Target // the invalid version may select other workloads
	lastValid.Errors = nil
	return []policy.Object{lastValid, k.latest.Object}
}

func sameKeys(a, b *policy.RequestAuthentication) bool {
	if a == nil || b == nil {
		return a == b
	}
	return slices.EqualFunc(a.Rules, b.Rules, func(x, y policy.JWTRule) bool { return x.JWKS == y.JWKS })
}
