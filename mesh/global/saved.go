package global

import (
	"log/slog"

	"github.com/chancery-project/chancery/mesh/lastgood"
)

const maxSavedBytes = 512 << 20

// Saved is an export in the file of exports.
type Saved struct {
	Cluster string `json:"cluster"`
	Service string `json:"service"`
	Export  Export `json:"export"`
}

// JSONSize estimates the size of the export's JSON.
func (s Saved) JSONSize() int { return 64 + 48*Cost(&s.Export) }

// File returns the file that keeps the exports across restarts.
func File(path string, logger *slog.Logger) *lastgood.File[Saved] {
	return &lastgood.File[Saved]{
		Path: path, FormatKey: "format", MaxBytes: maxSavedBytes, Report: true, Logger: logger,
		Contents: "the endpoints of global Services", Loss: "each cluster's are missing until it answers",
	}
}

// Save returns the accepted exports of all clusters.
func (g Group) Save() (all []Saved) {
	for _, s := range g {
		for service, x := range s.All() {
			all = append(all, Saved{s.Name, service, *x})
		}
	}
	return all
}

// Restore loads the exports, before any source is updated. The current config decides what is accepted of them.
func (g Group) Restore(file *lastgood.File[Saved]) {
	byCluster := map[string]Exports{}
	for _, s := range g {
		byCluster[s.Name] = Exports{}
	}
	file.Load(func(s Saved) {
		if exports := byCluster[s.Cluster]; exports != nil && Check(s.Service, &s.Export) == nil {
			exports[s.Service] = &s.Export
		}
	})
	for _, s := range g {
		_ = s.Update(byCluster[s.Name], true) // the peer's first change reports any excess again
	}
}
