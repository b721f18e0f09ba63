package kuma

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// Tags and labels with a meaning.
const (
	serviceTag     = "kuma.io/service"
	protocolTag    = "kuma.io/protocol"
	zoneTag        = "kuma.io/zone"
	meshTag        = "kuma.io/mesh"
	workloadTag    = "kuma.io/workload"
	effectTag      = "kuma.io/effect"
	originTag      = "kuma.io/origin"
	roleTag        = "kuma.io/policy-role"
	displayNameTag = "kuma.io/display-name"
	namespaceTag   = "k8s.kuma.io/namespace"
	accountTag     = "k8s.kuma.io/service-account"
	nameTag        = "k8s.kuma.io/service-name"
	portTag        = "k8s.kuma.io/service-port"
)

// unknownTags are those that Kuma gives to pods and Chancery does not. A Deny assumes that a pod has them, and an
// allow that it does not.
var unknownTags = []string{
	protocolTag, "kuma.io/instance", "kubernetes.io/hostname", "topology.kubernetes.io/region",
	"topology.kubernetes.io/zone",
}

// reserved reports whether a tag is Kuma's own. No label of a pod gains access with it.
func reserved(key string) bool {
	domain, _, _ := strings.Cut(key, "/")
	return domain == Group || strings.HasSuffix(domain, "."+Group)
}

// Tags are the tags of a service or a client, or a selector of them, in which the value * matches any value.
type Tags map[string]string

// UnmarshalJSON also accepts integers and booleans, because tags such as `version: 1` are often not quoted. It refuses
// fractions, because YAML has already turned 1.10 into 1.1.
func (t *Tags) UnmarshalJSON(data []byte) error {
	var raw map[string]jsontext.Value
	if json.Unmarshal(data, &raw) != nil {
		return yamldoc.FieldError("should be a mapping of tags to values")
	}
	*t = Tags{}
	for _, key := range slices.Sorted(maps.Keys(raw)) {
		text := string(raw[key])
		switch raw[key].Kind() {
		case '{', '[', 'n':
			return yamldoc.FieldError(fmt.Sprintf("tag %.80q should have a string as its value", key))
		case '0':
			if strings.ContainsAny(text, ".eE") {
				return yamldoc.FieldError(fmt.Sprintf("tag %.80q has a number as its value; quote it", key))
			}
		case '"':
			if err := json.Unmarshal(raw[key], &text); err != nil {
				return err
			}
		}
		(*t)[key] = text
	}
	return nil
}

var (
	validKey      = text.NewPattern(`^[a-zA-Z0-9_.:/-]{1,317}$`)
	validValue    = text.NewPattern(`^[a-zA-Z0-9_.:-]{1,253}$`)
	validSelector = text.NewPattern(`^([a-zA-Z0-9_.:/-]{1,253}|\*)$`)
)

// tags checks the tags of a service or a Dataplane.
func (p *parser) tags(field string, t Tags) {
	if t[serviceTag] == "" {
		p.fail(field, "must have the tag %s", serviceTag)
	}
	p.values(field, t, validValue)
}

// values checks the syntax of tags, or of a selector.
func (p *parser) values(field string, t Tags, valid text.Pattern) {
	for _, key := range slices.Sorted(maps.Keys(t)) {
		if !validKey.MatchString(key) {
			p.fail(field, "invalid tag name %.80q", key)
		} else if v := t[key]; !valid.MatchString(v) {
			p.fail(field+"["+key+"]", "invalid value %.80q; use letters, digits, '-', '_', '.' and ':'", v)
		}
	}
}

// warnUnknownTags warns about the unknownTags of a source.
func (p *parser) warnUnknownTags(field string, source Tags, denies bool) {
	for _, key := range unknownTags {
		if _, set := source[key]; set && denies {
			p.warn(field+"["+key+"]", "is not known for pods, so this Deny matches them whatever its value")
		} else if set && !reserved(key) { // Kuma's own tags may be meant for Dataplanes
			p.warn(field+"["+key+"]", "is not known for pods, so this source matches no pod")
		}
	}
}
