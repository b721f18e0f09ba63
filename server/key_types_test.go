package server

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/test/simulation/world"
)

func keyTypesOf(chain ...*x509.Certificate) string {
	var all []string
	for _, c := range chain {
		all = append(all, string(must(ca.TypeOf(c.PublicKey))))
	}
	return strings.Join(all, " ")
}

// hasKeyTypes returns a condition: these are the key types of the server's certificate, a pod's, its issuer and the root.
func (m *simulatedCA) hasKeyTypes(want string) func() error {
	return func() error {
		own := m.servers[0].state.own()
		if own == nil || m.svid() == nil {
			return world.ErrNoSVID
		}
		chain := m.svid().Chain
		if got := keyTypesOf(own.Leaf(), chain[0], chain[1], own.Bundle.Roots()[0]); got != want {
			return fmt.Errorf("the key types are %s; want %s", got, want)
		}
		return nil
	}
}

func TestTheConfigChoosesEachKeyType(t *testing.T) {
	t.Parallel()
	for config, want := range map[string]string{
		"keys: {type: p384}":                              "p256 p256 p384 p384",
		"keys: {type: p384, issuerType: p256}":            "p256 p256 p256 p384",
		"keys: {svidType: p384}":                          "p384 p384 p384 p384",
		"keys: {type: mldsa65, svidType: p384}":           "p384 p384 p384 mldsa65",
		"keys: {type: p384}\nprofile: {keyTypes: [p384]}": "p384 p384 p384 p384",
		"profile: {keyTypes: [ed25519]}":                  "p256 ed25519 p256 p256",
	} {
		t.Run(config, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world.World) {
				m := newCA(w, "ca", 1)
				m.configure(strings.Split(config, "\n")...)
				m.create()
				m.startReplicas()
				m.startPod("web")
				m.Within(time.Minute, m.hasKeyTypes(want), m.podsWork)
				if all := m.findings(0, "keys."); len(all) > 0 {
					t.Errorf("the status has %q", all)
				}
			})
		})
	}
}

// A running CA takes the types of issuers and SVIDs without a root rotation, whoever signs its issuers.
func TestClassicalKeyTypesChangeUnderTheSameRoot(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"sealed", "parent"} {
		t.Run(kind, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world.World) {
				m := startFrom(w, newSource(w, kind, "old"))
				defer m.Always(m.podsWork)()
				m.KeyTypes = "issuerType: p384, svidType: p384"
				m.restart()
				m.Within(2*sourceTTL, m.hasKeyTypes("p384 p384 p256 p256"))
				notes := must(m.servers[0].rotation.Planner.Plan(rotationOf(document.KindIssuer))).Notes
				if want := "the algorithms change from P-256 issuers to P-384 issuers"; kind == "sealed" &&
					!slices.Contains(notes, want) {
					t.Errorf("the plan lacks %q: %q", want, notes)
				}
				m.Check(m.rotateAt(0, rotationOf(document.KindIssuer)))
				m.Within(time.Hour, m.inPhase(""), m.hasKeyTypes("p384 p384 p384 p256"))
			})
		})
	}
}
