package podids

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/trust"
)

const maxHint = 1024

// spec is that of a ClusterSPIFFEID.
type spec struct {
	ID                string                `json:"spiffeIDTemplate"`
	DNSNames          []string              `json:"dnsNameTemplates"`
	Selectors         []string              `json:"workloadSelectorTemplates"`
	TTL               metav1.Duration       `json:"ttl"`
	JWTTTL            metav1.Duration       `json:"jwtTtl"`
	FederatesWith     []string              `json:"federatesWith"`
	NamespaceSelector *metav1.LabelSelector `json:"namespaceSelector"`
	PodSelector       *metav1.LabelSelector `json:"podSelector"`
	Admin             bool                  `json:"admin"`
	Downstream        bool                  `json:"downstream"`
	ServiceNames      bool                  `json:"autoPopulateDNSNames"`
	Class             string                `json:"className"`
	Fallback          bool                  `json:"fallback"`
	Hint              string                `json:"hint"`
}

var knownFields = []string{
	"spiffeIDTemplate", "dnsNameTemplates", "workloadSelectorTemplates", "ttl", "jwtTtl", "federatesWith",
	"namespaceSelector", "podSelector", "admin", "downstream", "autoPopulateDNSNames", "className", "fallback", "hint",
}

// detailField matches the fields of a pod that are costly to provide.
var detailField = regexp.MustCompile(`GenerateName|Annotations|OwnerReferences|Hostname|Subdomain|Containers`)

// Object is a parsed ClusterSPIFFEID. It is immutable.
type Object struct {
	Name, UID     string
	Class, Hint   string
	TTL, JWTTTL   time.Duration
	FederatesWith []trust.Domain
	ServiceNames  bool // autoPopulateDNSNames
	ReadsNodes    bool // a template may use the pod's node
	ReadsDetails  bool // it may use a field that detailField matches

	// Invalid is why SPIRE would ignore the object too. Unsupported is why only Chancery issues nothing for it.
	Invalid, Unsupported error

	created          time.Time
	fallback         bool
	namespaces, pods labels.Selector
	id               boundedTemplate
	names, selectors []boundedTemplate
}

// Parse reads an object from its metadata and the JSON of its spec.
func Parse(meta *metav1.ObjectMeta, data []byte) *Object {
	var s spec
	var fields map[string]json.RawMessage
	err := cmp.Or(json.Unmarshal(data, &fields), json.Unmarshal(data, &s))
	_ = json.Unmarshal(fields["className"], &s.Class) // also if another field is invalid
	o := &Object{
		Name: meta.Name, UID: string(meta.UID), created: meta.CreationTimestamp.Time, Class: s.Class, Hint: s.Hint,
		TTL: s.TTL.Duration, JWTTTL: s.JWTTTL.Duration, ServiceNames: s.ServiceNames, fallback: s.Fallback,
	}
	o.Invalid = cmp.Or(err, o.compile(&s))
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains(knownFields, name) {
			o.Unsupported = fmt.Errorf("the field %.80q is unknown, and may restrict the object", name)
		}
	}
	if s.Admin {
		o.Unsupported = errors.New("admin is not supported; list the service account in the server's `admins`")
	} else if s.Downstream {
		o.Unsupported = errors.New("downstream is not supported; list the service account in the server's `issuers`")
	}
	return o
}

// compile parses the templates and selectors, and returns why the object is invalid. It also records which data the
// templates read, and whether one is unsupported.
func (o *Object) compile(s *spec) error {
	var errs []error
	parse := func(field string, texts ...string) (all []boundedTemplate) {
		for _, text := range texts {
			t, err := parseTemplate(field, text)
			all = append(all, t)
			errs = append(errs, err)
			o.Unsupported = cmp.Or(o.Unsupported, t.refused)
			o.ReadsDetails = o.ReadsDetails || detailField.MatchString(text)
			o.ReadsNodes = o.ReadsNodes || strings.Contains(text, "NodeMeta") || strings.Contains(text, "NodeSpec")
		}
		return all
	}
	selector := func(field string, given *metav1.LabelSelector) labels.Selector {
		parsed, err := metav1.LabelSelectorAsSelector(cmp.Or(given, new(metav1.LabelSelector)))
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", field, err))
		}
		return parsed
	}
	o.id = parse("spiffeIDTemplate", s.ID)[0]
	o.names = parse("dnsNameTemplates", s.DNSNames...)
	o.selectors = parse("workloadSelectorTemplates", s.Selectors...)
	o.ReadsDetails = o.ReadsDetails || len(o.selectors) > 0 // they may name an owner
	o.namespaces = selector("namespaceSelector", s.NamespaceSelector)
	o.pods = selector("podSelector", s.PodSelector)
	for _, name := range s.FederatesWith {
		d, err := trust.ParseDomain(strings.TrimPrefix(name, "spiffe://"))
		if err != nil {
			return fmt.Errorf("federatesWith: %w", err)
		}
		o.FederatesWith = append(o.FederatesWith, d)
	}
	switch {
	case s.ID == "":
		return errors.New("spiffeIDTemplate is empty")
	case o.TTL < 0 || o.JWTTTL < 0:
		return errors.New("ttl or jwtTtl is negative")
	case len(o.Hint) > maxHint:
		return fmt.Errorf("the hint is longer than %d bytes", maxHint)
	}
	return cmp.Or(errs...)
}

// HasNames reports whether the object asks for DNS names.
func (o *Object) HasNames() bool { return o.ServiceNames || len(o.names) > 0 }

// Compare orders objects as Renderer.Objects needs them: fallbacks last, and otherwise the oldest first.
func Compare(a, b *Object) int {
	switch {
	case a.fallback == b.fallback:
		return cmp.Or(a.created.Compare(b.created), cmp.Compare(a.UID, b.UID))
	case a.fallback:
		return 1
	}
	return -1
}
