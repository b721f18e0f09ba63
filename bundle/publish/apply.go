package publish

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/names"
)

// To heal an object is to restore the keys that another field manager has overwritten. After mostHeals of those within
// healWindow, the object is left to that manager for a while, so that two writers do not fight over it.

// Limits on how often an overwritten key is restored.
const (
	mostHeals  = 3
	healWindow = 10 * time.Minute
	// forcedPause is how long a forced publisher waits before it heals again, once it has reached mostHeals.
	forcedPause = time.Minute
)

// linkerdRemedy ends a conflict over Linkerd's ConfigMap, whose name and namespace are fixed.
const linkerdRemedy = "stop that writer (for trust-manager, run `kubectl delete bundle " + names.LinkerdConfigMap +
	" --cascade=orphan`; for Linkerd's chart, set identity.externalCA=true), or turn publishing.linkerd off"

// applied is what server-side apply needs of an object; fields that are not ours are not in it.
type applied struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Metadata   metadata          `json:"metadata"`
	Type       string            `json:"type,omitempty"`
	Spec       *bundleSpec       `json:"spec,omitempty"`
	Data       map[string]string `json:"data,omitempty"`
}

type metadata struct {
	Namespace   string            `json:"namespace,omitempty"`
	Name        string            `json:"name"`
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

type bundleSpec struct {
	SignerName  string `json:"signerName"`
	TrustBundle string `json:"trustBundle"`
}

// apply writes the managed fields of an object, creating it if necessary.
func (p *Writer) apply(
	ctx context.Context, client rest.Interface, resource, manager string, o applied, force bool,
) error {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	body, err := json.Marshal(o)
	if err != nil {
		return err
	}
	err = client.Patch(types.ApplyPatchType).NamespaceIfScoped(o.Metadata.Namespace, o.Metadata.Namespace != "").
		Resource(resource).Name(o.Metadata.Name).
		Param("fieldManager", manager).Param("force", strconv.FormatBool(force)).Body(body).Do(ctx).Error()
	switch {
	case apierrors.IsConflict(err):
		p.writes.WithLabelValues(resource, "conflict").Inc()
	case err != nil:
		p.writes.WithLabelValues(resource, "failed").Inc()
	default:
		p.writes.WithLabelValues(resource, "ok").Inc()
	}
	return err
}

// contest is the recent history of fields that other managers took over.
type contest struct {
	heals []time.Time // when the fields were restored, oldest first
	held  string      // the manager to which the fields are left; empty if there is none
	until time.Time   // when the next write is tried
}

// force decides whether to take an object's fields back from another manager now. always is publishing.force. The error
// says why the object must not be written at all.
func (c *contest) force(name string, owners ownership, always bool, now time.Time) (force bool, err error) {
	if owners.other == "" {
		return len(owners.former) > 0, nil // changing a field that a former manager shares would conflict
	}
	if !owners.ours && !always {
		return false, nil // the write fails with a conflict, unless the values are the same
	}
	for len(c.heals) > 0 && now.Sub(c.heals[0]) > healWindow {
		c.heals = c.heals[1:]
	}
	if len(c.heals) >= mostHeals {
		wait := healWindow
		if always {
			wait = forcedPause
			c.heals = c.heals[1:]
		}
		c.until = now.Add(wait)
		c.held = owners.other
		remedy := "give one of the two publishers a different name or different namespaces"
		if name == names.LinkerdConfigMap {
			remedy = linkerdRemedy
		}
		return false, fmt.Errorf("%s overwrote it %d times in %s, each time after it was restored; %s",
			owners.other, mostHeals, text.FlagValue(healWindow), remedy)
	}
	c.heals = append(c.heals, now)
	return true, nil
}
