package server

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
)

// The rules are the parts of the config that all replicas should share. This file extracts them, and condenses them
// into digests that fit a status record.

var (
	// uncompared are the top-level keys in which replicas may differ and, in the last line, those of sharedDigests.
	uncompared = strings.Fields(`trustDomain listen serverNames metrics adminListen addrFile state auditLog auditStdout
		issuanceLog logs issuer parent previous admission connections bundleEndpoint
		admins viewers scopes`)
	// perHost are the keys within a group that say where a host finds something. So do all that end in File.
	perHost = strings.Fields(`listen server servers url discovery webhook useProxy proxyHosts kubeconfig inCluster files
		dir roots crls certificates bootstrap meshConfig with secrets pkcs11 kms`)
	// optionalGroups enable nothing by their presence.
	optionalGroups = []string{"machines", "keys", "jwks"}
)

// sharedRules returns the values that all replicas should share, by top-level key. An unset key is absent.
func sharedRules(s *Settings) map[string]any {
	c := s.Config
	c.Profile.DefaultTTL = s.profile.DefaultTTL().String()
	c.Profile.MaxTTL = s.profile.MaxTTL().String()
	c.Lifetimes = LifetimesConfig{s.lifetimes.Root.String(), s.lifetimes.Issuer.String()}
	all := config.Tree(&c)
	for _, key := range uncompared {
		delete(all, key)
	}
	all["minTLSVersion"] = s.minTLS
	normalize(all)
	return all
}

// normalize removes the keys of a host, the order of lists and the spelling of durations. It changes maps in place.
func normalize(value any) any {
	switch v := value.(type) {
	case map[string]any:
		for key := range v {
			v[key] = normalize(v[key])
			group, _ := v[key].(map[string]any)
			unset := v[key] == nil || (len(group) == 0 && slices.Contains(optionalGroups, key))
			if unset || slices.Contains(perHost, key) || strings.HasSuffix(key, "File") {
				delete(v, key)
			}
		}
	case []any:
		return digestOf("", collect.Map(v, normalize))
	case string:
		if d, err := text.ParseDuration(v); err == nil {
			return d
		}
	}
	return value
}

// ruleDigest returns a three-character hash of a key, and a digest that is that hash followed by a five-character hash
// of the value. They are short so that all fit a status record.
func ruleDigest(key string, value any) (name, digest string) {
	hash := func(v any) string {
		sum := sha256.Sum256(fmt.Append(nil, v)) // maps are printed in order
		return base64.StdEncoding.EncodeToString(sum[:])
	}
	return hash(key)[:3], hash(key)[:3] + hash(value)[:5]
}

// differingRules returns the keys of a config in which the digests of another replica differ from the rules.
func differingRules(c *Config, rules map[string]any, digests []string) (keys []string) {
	for _, key := range config.Keys(c) {
		name, own := ruleDigest(key, rules[key])
		setThere := slices.ContainsFunc(digests, func(d string) bool { return strings.HasPrefix(d, name) })
		if (setThere || rules[key] != nil) && !slices.Contains(digests, own) {
			keys = append(keys, key)
		}
	}
	return keys
}
