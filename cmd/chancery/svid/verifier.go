package svid

import (
	"errors"

	"github.com/chancery-project/chancery/trust/verifiers"
)

const verifierUsage = "the program that uses the key and roots, such as openssl/3.5; rotations to new " +
	"algorithms wait for unknown ones"

// verifierFlag is the value of --verifier.
type verifierFlag string

// String implements pflag.Value.
func (v *verifierFlag) String() string { return string(*v) }

// Type implements pflag.Value.
func (v *verifierFlag) Type() string { return "string" }

// Set implements pflag.Value.
func (v *verifierFlag) Set(s string) error {
	if *v = verifierFlag(verifiers.Parse(s).ID()); *v == "" {
		return errors.New(
			"expected envoy, go, openssl or another program in docs/integrations/verifiers.md, as PROGRAM/MAJOR.MINOR")
	}
	return nil
}

// of returns the program to declare to the agent. If the key stays in this process, no other program uses the SVID.
func (v verifierFlag) of(exportsKey bool) string {
	if v == "" && !exportsKey {
		return verifiers.Self().ID()
	}
	return string(v)
}
