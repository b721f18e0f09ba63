package e2e

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/chancery-project/chancery/csr/satoken/tokentest"
)

// siblingCA is a server with its own plugged-in intermediate under a shared root.
type siblingCA struct {
	*Server
	root    *testCA
	cacerts string
}

func startSiblingCA(t *testing.T, root *testCA, name string) *siblingCA {
	t.Helper()
	c := &siblingCA{root: root, cacerts: t.TempDir()}
	c.plug(t, name)
	c.Server = NewServer(t, serverYAML{
		Issuer: map[string]string{"cacerts": c.cacerts}, IssuanceLog: "log",
		Clusters: []clusterYAML{{
			Name: name, Issuer: tokentest.Issuer, Audiences: []string{tokentest.Audience},
			JWKSFile: tokentest.File(t, tokentest.KeySet(t, "p256")),
		}},
	})
	c.Start(t)
	c.WaitReady(t)
	return c
}

func (c *siblingCA) plug(t *testing.T, name string) *testCA {
	t.Helper()
	issuer := authority(t, name, p256(t), c.root)
	mountSecret(t, c.cacerts, map[string]string{
		"ca-cert.pem": certsPEM(issuer), "ca-key.pem": keyPEM(issuer.key),
		"cert-chain.pem": certsPEM(issuer), "root-cert.pem": certsPEM(c.root),
	})
	return issuer
}

// declare restarts the server with these siblings.
func (c *siblingCA) declare(t *testing.T, siblings string) {
	t.Helper()
	c.Kill()
	c.yaml.Siblings = nil
	c.writeConfig(t)
	config, err := os.ReadFile(c.Config)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, c.Config, fmt.Sprintf("%ssiblings: [%s]\n", config, siblings), 0o600)
	c.Start(t)
	c.WaitReady(t)
}

func (c *siblingCA) agent(t *testing.T, account string) *Agent {
	t.Helper()
	claims := tokentest.Claims(tokentest.Set("sub", "system:serviceaccount:foo:"+account), tokentest.Unset("kubernetes.io"))
	a := StartAgent(t, c.Server, AgentConfig{
		Pod: Pod{Namespace: "foo", ServiceAccount: account}, TTL: time.Hour,
		Token: tokentest.Sign(t, "p256", "p256", jose.ES256, claims),
	})
	a.WaitSVID(t)
	return a
}

// says waits until the output of an admin command has a text.
func (c *siblingCA) says(t *testing.T, want string, args ...string) {
	t.Helper()
	Eventually(t, waitTimeout, fmt.Sprintf("%s says %q", args[0], want), func() error {
		if out, stderr, _ := Run(t, "", append(args, "-c", c.Config)...); !strings.Contains(out, want) {
			return errors.New(out + stderr)
		}
		return nil
	})
}

// awaitSiblings waits until the server has the CRLs of all its siblings.
func (c *siblingCA) awaitSiblings(t *testing.T) {
	t.Helper()
	Eventually(t, waitTimeout, "no sibling is lost", func() error {
		out, stderr, _ := Run(t, "", "status", "-o", "json", "-c", c.Config)
		if !strings.Contains(out, `"findings"`) || strings.Contains(out, "sibling.lost") {
			return errors.New(out + stderr)
		}
		return nil
	})
}

// Two clusters under one root: east's workloads call a real Envoy in west through revocation, rotation and an outage.
func TestSiblingCAs(t *testing.T) {
	t.Parallel()
	Tool(t, "envoy")
	const id = "spiffe://" + trustDomain + "/ns/foo/sa/"
	root := authority(t, "root", p256(t), nil)
	east := startSiblingCA(t, root, "east")
	west := startSiblingCA(t, root, "west")
	inbound := StartServerEnvoy(t, EnvoyConfig{Name: "in", SDSSocket: west.agent(t, "api").Socket, Upstream: StartEcho(t)})
	inbound.WaitReady(t)
	client := func(name string, a *Agent) *Envoy {
		e := StartClientEnvoy(t, EnvoyConfig{Name: name, SDSSocket: a.Socket, PeerURI: id + "api", Upstream: inbound.Listen})
		e.WaitReady(t)
		return e
	}
	await := func(e *Envoy, accepted bool) {
		t.Helper()
		Eventually(t, waitTimeout, fmt.Sprintf("%s is accepted: %v", e.Name, accepted), func() error {
			if _, err := Request(e.Listen, true); (err == nil) != accepted {
				return fmt.Errorf("request: %v", err)
			}
			return nil
		})
	}
	good := client("good", east.agent(t, "good"))
	bad := client("bad", east.agent(t, "bad"))
	await(good, true)
	await(bad, true)
	load := StartLoad(t, LoadConfig{Addr: good.Listen, Rate: 20})
	east.says(t, "CRL is held back", "revoke", id+"bad", "--dry-run")

	east.declare(t, fmt.Sprintf("{name: west, server: %q}", west.Listen))
	fromEast := fmt.Sprintf("{name: east, server: %q}", east.Listen)
	west.declare(t, fromEast)
	east.awaitSiblings(t) // once something is revoked, proxies reject a sibling whose CRLs were never fetched
	west.awaitSiblings(t)
	east.says(t, "Revoked", "revoke", id+"bad")
	await(bad, false)

	next := east.plug(t, "east 2")
	Eventually(t, waitTimeout, "east signs with its new issuer", func() error {
		token := tokentest.Sign(t, "p256", "p256", jose.ES256, tokentest.Claims())
		leaf, err := Ask{Token: token}.Certificate(t.Context(), east.Dial(t))
		if err != nil {
			return err
		}
		return leaf.CheckSignatureFrom(next.cert)
	})
	await(client("young", east.agent(t, "young")), true)

	east.Kill()
	west.declare(t, fromEast)
	west.says(t, "the last good CRLs of sibling east are in use", "status")
	late := west.agent(t, "late")
	Eventually(t, waitTimeout, "a new agent has west's CRL and both of east's", func() error {
		if crls, err := late.CRLs(t); len(crls) != 3 {
			return fmt.Errorf("%d CRLs: %v", len(crls), err)
		}
		return nil
	})
	await(bad, false)

	west.declare(t, fromEast+", {name: istiod, noCRL: true}")
	west.says(t, "admit revoked certificates: sibling istiod", "revoke", id+"api", "--dry-run")
	await(bad, true)
	t.Log(load.Stop())
	noneLost(t, load, "between the clusters")
}
