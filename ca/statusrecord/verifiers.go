package statusrecord

import "slices"

// VerifierCount is the consumers of a replica that run one program in one version.
type VerifierCount struct {
	Verifier string // see verifiers.Parse; empty for an unknown program
	Count    uint64
	Names    []string // of some of them, each on one line
}

// MaxVerifiers limits Evidence.Verifiers.
const MaxVerifiers = 10

// SameVerifiers reports whether both list the same programs and versions, whatever their counts and names.
func (e *Evidence) SameVerifiers(o *Evidence) bool {
	return slices.EqualFunc(e.Verifiers, o.Verifiers, func(a, b VerifierCount) bool { return a.Verifier == b.Verifier })
}
