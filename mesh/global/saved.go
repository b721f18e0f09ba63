package global

import (
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/strictjson"
)

const (
	savedFormat   = 1
	maxSavedBytes = 512 << 20
)

// saved is an export in the file of Save.
type saved struct {
	Cluster string `json:"cluster"`
	Service string `json:"service"`
	Export  Export `json:"export"`
}

// Save writes the accepted exports of all clusters to a file.
func (g Group) Save(path string) error {
	var all []saved
	for _, s := range g {
		for service, x := range s.All() {
			all = append(all, saved{s.Name, service, *x})
		}
	}
	data, err := strictjson.JoinObjects("format", savedFormat, all, func(s saved) int { return 64 + 48*s.Export.Cost() })
	if err != nil {
		return err
	}
	return process.ReplaceFile(path, data, 0o600)
}

// Restore loads such a file. The current config decides what is accepted of it.
func (g Group) Restore(path string) error {
	byCluster := map[string]Exports{}
	for _, s := range g {
		byCluster[s.Name] = Exports{}
	}
	err := strictjson.EachObject(path, maxSavedBytes, "format", savedFormat, func(s saved) {
		if exports := byCluster[s.Cluster]; exports != nil && Check(s.Service, &s.Export) == nil {
			exports[s.Service] = &s.Export
		}
	})
	for _, s := range g {
		_ = s.Update(byCluster[s.Name], true) // the peer's first change reports any excess again
	}
	return err
}
