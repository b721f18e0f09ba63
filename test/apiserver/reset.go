package apiserver

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// resetLimit bounds each step of a reset. Exceeding it fails no test: the next one gets a new server.
const resetLimit = 20 * time.Second

var (
	// lateKeys are objects that the API server may create after it has become ready.
	lateKeys = []string{
		"/registry/namespaces/default", "/registry/namespaces/kube-system", "/registry/namespaces/kube-public",
		"/registry/namespaces/kube-node-lease", "/registry/services/specs/default/kubernetes",
	}
	// managedKeys are objects that the API server keeps up to date.
	managedKeys = regexp.MustCompile(`^/registry/(flowschemas/|prioritylevelconfigurations/|servicecidrs/kubernetes$|` +
		`leases/kube-system/apiserver-|configmaps/kube-system/(kube|extension)-apiserver-)`)
	// admissionKeys are objects that stay in effect for an unknown time after their deletion.
	admissionKeys = regexp.MustCompile(`^/registry/(validating|mutating)`)
)

// state is what a server has before its first test.
type state struct {
	objects map[string][]byte // by their keys in etcd
	groups  []string
}

func (s *Server) recordInitialState() (err error) {
	s.initial.objects, err = s.storedObjects()
	if err != nil {
		return err
	}
	for _, key := range lateKeys {
		if s.initial.objects[key] == nil {
			return fmt.Errorf("etcd has no %s", key)
		}
	}
	s.initial.groups, err = s.servedGroups()
	return err
}

// reset restores the initial state. It writes to etcd, because without controllers the API removes neither a namespace
// nor an object with a finalizer.
func (s *Server) reset(testFailed bool) error {
	if testFailed {
		return errors.New("its test has failed")
	}
	if err := s.ready(); err != nil {
		return fmt.Errorf("it is not ready: %w", err)
	}
	objects, err := s.storedObjects()
	if err != nil {
		return err
	}
	for key := range objects {
		if admissionKeys.MatchString(key) {
			return fmt.Errorf("%s could affect the next test", key)
		}
		if s.initial.objects[key] == nil {
			if _, err := s.callEtcd("deleterange", keyValue{Key: []byte(key)}); err != nil {
				return err
			}
		}
	}
	for key, value := range s.initial.objects {
		if !bytes.Equal(objects[key], value) {
			if _, err := s.callEtcd("put", keyValue{Key: []byte(key), Value: value}); err != nil {
				return err
			}
		}
	}
	return process.Poll(resetLimit, func() (bool, error) {
		groups, err := s.servedGroups()
		if err == nil && !slices.Equal(groups, s.initial.groups) {
			err = fmt.Errorf("it serves the API groups %q", groups)
		}
		return false, err
	})
}

func (s *Server) servedGroups() (names []string, _ error) {
	list, err := s.Client.ServerGroups()
	if err != nil {
		return nil, err
	}
	for _, group := range list.Groups {
		names = append(names, group.Name)
	}
	slices.Sort(names)
	return names, nil
}

func (s *Server) storedObjects() (map[string][]byte, error) {
	all, err := s.callEtcd("range", keyValue{Key: []byte("/registry/"), RangeEnd: []byte("/registry0")})
	objects := map[string][]byte{}
	for _, object := range all {
		if !managedKeys.Match(object.Key) {
			objects[string(object.Key)] = object.Value
		}
	}
	return objects, err
}

// keyValue is a request to etcd's JSON gateway, or an item of its response.
type keyValue struct {
	Key      []byte `json:"key"`
	Value    []byte `json:"value,omitempty"`
	RangeEnd []byte `json:"range_end,omitempty"`
}

func (s *Server) callEtcd(method string, request keyValue) ([]keyValue, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	client := http.Client{Timeout: resetLimit}
	resp, err := client.Post(s.EtcdURL+"/v3/kv/"+method, "application/json", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("etcd's %s of %s: %s", method, request.Key, resp.Status)
	}
	var response struct{ KVs []keyValue }
	err = json.NewDecoder(resp.Body).Decode(&response)
	return response.KVs, err
}
