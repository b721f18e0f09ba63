package ztunnel

import (
	"bytes"
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"sigs.k8s.io/yaml"
)

// JSON returns the authorizations as a list of istio.security.Authorization in protobuf's JSON. It is
// deterministic.
func (c *Config) JSON() ([]byte, error) {
	out := []json.RawMessage{}
	for _, a := range c.Authorizations {
		one, err := canonical(a)
		if err != nil {
			return nil, err
		}
		out = append(out, one)
	}
	return json.MarshalIndent(out, "", "  ")
}

// YAML returns the authorizations as documents of YAML.
func (c *Config) YAML() ([]byte, error) {
	var b bytes.Buffer
	for i, a := range c.Authorizations {
		one, err := canonical(a)
		if err != nil {
			return nil, err
		}
		if one, err = yaml.JSONToYAML(one); err != nil {
			return nil, fmt.Errorf("writing %s: %w", key(a), err)
		}
		if i > 0 {
			b.WriteString("---\n")
		}
		b.Write(one)
	}
	return b.Bytes(), nil
}

// canonical is protobuf's JSON without its random spaces.
func canonical(m proto.Message) ([]byte, error) {
	b, err := protojson.Marshal(m)
	if err != nil {
		return nil, err
	}
	var compact bytes.Buffer
	err = json.Compact(&compact, b)
	return compact.Bytes(), err
}
