package fleet

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// The clusters that exchange global Services know each other by their CA pins. Each reports its own in its inventory,
// and the parent passes on those of the clusters that it admits.

// PinOf returns the CA pin of another cluster in the fleet, or "".
func PinOf(s *document.DomainState, cluster string) string {
	if pin := downstreamPins(s)[cluster]; pin != "" || s.Parent == nil {
		return pin
	}
	return s.Parent.Pins[cluster]
}

// downstreamPins returns the CA pins that this CA's downstream servers have reported, by name. It skips forgotten ones.
func downstreamPins(s *document.DomainState) map[string]string {
	pins := map[string]string{}
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.Forgotten.IsZero() && x.Inventory.Pin != "" {
			pins[s.Downstream.Name(x)] = x.Inventory.Pin
		}
	}
	return pins
}

// ownPin returns this CA's pin if one of its clusters exchanges global Services, and otherwise "".
func (e Env) ownPin(s *document.DomainState) string {
	if key := s.PublicBundleKey(); len(e.Global) > 0 && key != nil {
		return endorsement.PinOf(key)
	}
	return ""
}

// pins returns the CA pins that the parent sends, by cluster: those of its downstream servers and of its own clusters.
func (e Env) pins(s *document.DomainState) map[string]string {
	pins := downstreamPins(s)
	for _, cluster := range e.Global {
		pins[cluster] = e.ownPin(s)
	}
	return pins
}
