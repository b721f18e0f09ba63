package verifiers

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"strings"
)

// Verifier is a program in one version. The zero value is an unknown program.
type Verifier struct {
	Program      string
	Major, Minor int // both 0 if the version is unknown
	// Configured is set for an Envoy that is known to use TLS 1.3 with ML-DSA among its signature algorithms.
	Configured bool
}

const configuredSuffix = "+configured"

// Parse reads PROGRAM or PROGRAM/MAJOR.MINOR, and ignores what follows the minor version. Consumers choose this text,
// so a program that the table lacks gives the zero Verifier, and a malformed version an unknown one.
func Parse(s string) (v Verifier) {
	s, configured := strings.CutSuffix(s, configuredSuffix)
	program, version, _ := strings.Cut(s, "/")
	for known := range programNames {
		if known == program {
			v = Verifier{Program: known, Configured: configured} // does not pin the memory of s
		}
	}
	var major, minor uint16
	if _, err := fmt.Sscanf(version, "%d.%d", &major, &minor); err == nil && v.Program != "" {
		v.Major = int(major)
		v.Minor = int(minor)
	}
	return v
}

// Self is the running program.
func Self() Verifier { return Parse(Go + "/" + strings.TrimPrefix(runtime.Version(), "go")) }

// ID returns the text that Parse reads. It is empty for an unknown program.
func (v Verifier) ID() string {
	id := v.Program
	if v.hasVersion() {
		id += fmt.Sprintf("/%d.%d", v.Major, v.Minor)
	}
	if v.Configured {
		id += configuredSuffix
	}
	return id
}

// String names the verifier in messages, such as "Envoy 1.36".
func (v Verifier) String() string {
	name := cmp.Or(programNames[v.Program], "an unknown program")
	if v.hasVersion() {
		name += fmt.Sprintf(" %d.%d", v.Major, v.Minor)
	}
	return name
}

func (v Verifier) hasVersion() bool { return v.Major > 0 || v.Minor > 0 }

func (v Verifier) compare(o Verifier) int {
	return cmp.Or(cmp.Compare(v.Major, o.Major), cmp.Compare(v.Minor, o.Minor))
}

// Class returns one version that stands for all versions of v's program for which the table gives the same verdicts.
// That bounds the number of distinct verifiers, whatever consumers report. With rows for Envoy 1.36 and 1.40, those two
// stand for themselves, 1.37 for 1.37 to 1.39, 1.41 for all later versions, and 0.1 for all earlier ones.
func (v Verifier) Class() Verifier {
	class := Verifier{Program: v.Program, Configured: v.Configured && v.Program == Envoy}
	for _, r := range table {
		if r.Program != v.Program || !v.hasVersion() || !r.hasVersion() {
			continue
		}
		switch order := r.compare(v); {
		case order <= 0:
			class.Major = r.Major
			class.Minor = r.Minor - order // order is -1 if v is newer than the row, which adds 1
		case !class.hasVersion():
			class.Minor = 1 // stands for all before the first row
		}
	}
	return class
}

// ClassName names all versions in v's class, such as "Envoy 1.37 to 1.39".
func (v Verifier) ClassName() string {
	next := slices.IndexFunc(table, func(r row) bool { return r.Program == v.Program && r.compare(v) >= 0 })
	switch {
	case !v.hasVersion() || (next >= 0 && table[next].compare(v) == 0):
		return v.String()
	case next < 0:
		return v.String() + " or later"
	case next == 0 || table[next-1].Program != v.Program:
		return fmt.Sprintf("%s before %d.%d", programNames[v.Program], table[next].Major, table[next].Minor)
	}
	return fmt.Sprintf("%s to %d.%d", v, table[next].Major, table[next].Minor-1)
}

// Verdict lists the features that a verifier is not known to accept. The zero value means that it accepts all.
type Verdict struct {
	Rejects Features
	Unknown Features // includes those that it accepts only with settings that it is not known to have
}

// OK reports whether the verifier is known to accept every feature.
func (d Verdict) OK() bool { return d == Verdict{} }

// String completes a sentence whose subject is the verifier. It is empty if the verdict is OK.
func (d Verdict) String() string {
	switch {
	case d.Rejects != 0:
		return "rejects " + d.Rejects.String()
	case d.Unknown != 0:
		return "is not known to accept " + d.Unknown.String()
	}
	return ""
}

// Check returns what the verifier makes of a chain with the given features.
//
// A version without a row accepts what the row before it accepts, and rejects what the row after it rejects. An
// unknown version accepts what all rows of its program accept, and rejects what all of them reject.
func (v Verifier) Check(needs Features) Verdict {
	accepts := Universal
	rejects := Features(0)
	allAccept := listed
	allReject := listed
	rows := 0
	for _, r := range table {
		if r.Program != v.Program {
			continue
		}
		if v.Configured {
			r.accepts |= r.configurable
		}
		allAccept &= r.accepts
		allReject &= r.rejects
		rows++
		if v.hasVersion() && r.compare(v) <= 0 {
			accepts = r.accepts
		}
		if v.hasVersion() && (r.compare(v) >= 0 || !r.hasVersion()) {
			rejects |= r.rejects
		}
	}
	if rows > 0 && !v.hasVersion() {
		accepts = allAccept
		rejects = allReject
	}
	// java-spiffe validates a chain exactly as it is sent. Other programs stop at the first root that they trust.
	if v.Program == JavaSPIFFE {
		rejects |= CrossCertificate
	} else if v.Program != GRPCJava {
		accepts |= CrossCertificate
	}
	return Verdict{Rejects: needs & rejects &^ accepts, Unknown: needs &^ (accepts | rejects)}
}

// StricterThanUnknown reports whether the program with an ID may reject what an unknown one is assumed to accept.
func StricterThanUnknown(id string) bool { return id == GRPCJava || strings.HasPrefix(id, JavaSPIFFE) }

// Objections returns one sentence for each group of features that verifiers in the table reject, such as "ztunnel and
// Linkerd's proxy reject URI name constraints".
func Objections(needs Features) (out []string) {
	var groups []string
	features := map[string]Features{}
	for one := range needs.All() {
		names := rejectedBy(one)
		if len(names) == 0 {
			continue
		}
		group := list(names) + " reject "
		if len(names) == 1 {
			group = names[0] + " rejects "
		}
		if features[group] |= one; !slices.Contains(groups, group) {
			groups = append(groups, group)
		}
	}
	for _, group := range groups {
		out = append(out, group+features[group].String())
	}
	return out
}

// Conflict describes the programs that each accept some features, but cannot use them with each other, or returns "".
// Since 1.27.4, Go omits ML-DSA from the TLS extension signature_algorithms_cert, and OpenSSL obeys that extension.
func Conflict(needs Features) string {
	if needs&Keys(Issuer, "mldsa44", "mldsa65", "mldsa87") == 0 {
		return ""
	}
	return "OpenSSL presents no certificate from an ML-DSA issuer to a program built with Go 1.27.4 or later, so " +
		"mutual TLS between the two will fail; so will Chancery's probe of a listener that uses OpenSSL"
}

// rejectedBy names the verifiers that reject a feature, with a range for several versions of a program.
func rejectedBy(one Features) (names []string) {
	var first Verifier
	for _, r := range table {
		switch {
		case r.rejects&one == 0:
			first = Verifier{}
		case r.Program == first.Program:
			names[len(names)-1] = fmt.Sprintf("%s to %d.%d", first, r.Major, r.Minor)
		default:
			first = r.Verifier
			names = append(names, r.Verifier.String())
		}
	}
	return names
}
