package clusters

import (
	"errors"
	"fmt"
	"regexp"
)

// SPIFFEIDsConfig selects ClusterSPIFFEID objects. Its keys are those of spire-controller-manager's config.
type SPIFFEIDsConfig struct {
	// ClassName is the className of the objects to read. SPIRE's chart uses NAMESPACE-RELEASE. Default: objects without
	// a class.
	ClassName string `json:"className,omitempty"`
	// WatchClassless also reads the objects without a class.
	WatchClassless bool `json:"watchClassless,omitempty"`
	// ClusterName is the value of .ClusterName in templates. Default: the cluster's `name`.
	ClusterName string `json:"clusterName,omitempty"`
	// IgnoreNamespaces lists regular expressions. No object selects the pods of a namespace whose name contains a match.
	// Default: kube-system, kube-public and spire-system.
	IgnoreNamespaces []string `json:"ignoreNamespaces,omitzero"`
}

// Ignored compiles IgnoreNamespaces.
func (c *SPIFFEIDsConfig) Ignored() (all []*regexp.Regexp, _ error) {
	texts := c.IgnoreNamespaces
	if texts == nil {
		texts = []string{"kube-system", "kube-public", "spire-system"}
	}
	for i, text := range texts {
		e, err := regexp.Compile(text)
		if err != nil {
			return nil, fmt.Errorf("ignoreNamespaces[%d]: %w", i, err)
		}
		all = append(all, e)
	}
	return all, nil
}

// Reads reports whether objects of a class are read.
func (c *SPIFFEIDsConfig) Reads(class string) bool {
	return class == c.ClassName || (class == "" && c.WatchClassless)
}

// checkSPIFFEIDs validates ClusterSPIFFEIDs.
func (c *Config) checkSPIFFEIDs() error {
	if c.ClusterSPIFFEIDs == nil {
		return nil
	} else if !c.readable() || len(c.NodeAgents) == 0 {
		return errors.New("only node agents serve these IDs; set nodeAgents, and kubeconfig or inCluster")
	}
	_, err := c.ClusterSPIFFEIDs.Ignored()
	return err
}
