package mesh

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"net/netip"
)

// outsideJSON is the wire form of Outside. It has no tag: the fields that are set show the kind. Agents and servers of
// adjacent releases read it from each other.
type outsideJSON struct {
	By           string            `json:"by"`
	Cluster      string            `json:"cluster,omitempty"`
	Namespace    string            `json:"namespace,omitempty"`
	Host         string            `json:"host,omitempty"`
	TLSOnly      string            `json:"tlsOnly,omitempty"`
	Wildcard     string            `json:"wildcard,omitempty"`
	Resolved     string            `json:"resolved,omitempty"`
	TakesPort    bool              `json:"takesPort,omitempty"`
	Subnet       netip.Prefix      `json:"subnet,omitzero"`
	AsDialed     bool              `json:"asDialed,omitempty"`
	Provider     string            `json:"provider,omitempty"`
	RegistryOnly bool              `json:"registryOnly,omitempty"`
	AllowAny     bool              `json:"allowAny,omitempty"`
	Labels       map[string]string `json:"labels,omitempty"`
}

// MarshalJSONTo writes the wire form, with the options of the caller's encoder.
func (o *Outside) MarshalJSONTo(enc *jsontext.Encoder) error {
	w := outsideJSON{
		By: o.By, Cluster: o.Cluster, Namespace: o.Namespace, TakesPort: o.TakesPort, Subnet: o.Subnet,
		AsDialed: o.AsDialed, Provider: o.Provider, Labels: o.Labels,
		RegistryOnly: o.Kind == RegistryOnly, AllowAny: o.Kind == AllowAny,
	}
	switch o.Kind {
	case ByHost:
		w.Host = o.Name
	case ByResolvedAddress:
		w.Resolved = o.Name
	case ByHostOrResolvedAddress:
		w.Host = o.Name
		w.Resolved = o.Name
	case ByWildcard:
		w.Wildcard = o.Name
	case RefusePlaintext:
		w.TLSOnly = o.Name
	}
	return json.MarshalEncode(enc, &w)
}

// UnmarshalJSONFrom reads the wire form. A kind that only a later release knows becomes ByAddress.
func (o *Outside) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	var w outsideJSON
	if err := json.UnmarshalDecode(dec, &w); err != nil {
		return err
	}
	*o = Outside{
		By: w.By, Cluster: w.Cluster, Namespace: w.Namespace, TakesPort: w.TakesPort, Subnet: w.Subnet,
		AsDialed: w.AsDialed, Provider: w.Provider, Labels: w.Labels,
	}
	o.Kind, o.Name = w.kind()
	return nil
}

// kind returns the kind and the name. No server sets the fields of two kinds; the kinds that refuse would win.
func (w *outsideJSON) kind() (OutsideKind, string) {
	switch {
	case w.RegistryOnly:
		return RegistryOnly, ""
	case w.TLSOnly != "":
		return RefusePlaintext, w.TLSOnly
	case w.AllowAny:
		return AllowAny, ""
	case w.Wildcard != "":
		return ByWildcard, w.Wildcard
	case w.Host != "" && w.Resolved != "":
		return ByHostOrResolvedAddress, w.Host
	case w.Host != "":
		return ByHost, w.Host
	case w.Resolved != "":
		return ByResolvedAddress, w.Resolved
	case w.Subnet.IsValid():
		return BySubnet, ""
	}
	return ByAddress, ""
}
