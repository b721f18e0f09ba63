package certmanager

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file has all writes to the cluster.

// callTimeout bounds each call of the API server.
const callTimeout = 10 * time.Second

// Renew makes cert-manager issue a Certificate again, as `cmctl renew` does. That overrules cert-manager's backoff, and
// the owner's policy and windows. It does nothing if the Certificate has changed or gone since its snapshot, so an old
// snapshot never causes a second renewal.
func (w *Watch) Renew(ctx context.Context, c *Certificate, reason, message string) error {
	issuing := newCondition("Issuing", true, reason, message)
	issuing.ObservedGeneration = float64(c.generation)
	target := apply(w.client).Namespace(c.Namespace).Resource(certificateKind.Resource).Name(c.Name)
	err := send(ctx, target.SubResource("status"), map[string]any{
		"apiVersion": apiVersion, "kind": certificateKind.Kind,
		"metadata": metav1.ObjectMeta{Namespace: c.Namespace, Name: c.Name, ResourceVersion: c.version},
		"status":   map[string]any{"conditions": conditions{issuing}},
	})
	if err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
		return fmt.Errorf("renewing Certificate %s: %w", c.Key(), err)
	}
	return nil
}

// Answer is an issuer's decision on a request. With neither Chain nor Failed, the request stays pending.
type Answer struct {
	Chain, Roots []byte // PEM, for tls.crt and ca.crt
	Failed       bool
	Message      string
}

// Answer writes the status of a request that has a Spec. It fails with a conflict if the request has changed.
func (w *Watch) Answer(ctx context.Context, r *Request, a Answer) error {
	o := statusOf(r)
	ready := newCondition("Ready", false, reasonPending, a.Message)
	switch old := r.conditions.of("Ready"); {
	case a.Chain != nil:
		ready = newCondition("Ready", true, reasonIssued, a.Message)
		o.Status.Certificate = base64.StdEncoding.EncodeToString(a.Chain)
		o.Status.CA = base64.StdEncoding.EncodeToString(a.Roots)
	case a.Failed:
		ready.Reason = reasonFailed
		o.Status.FailureTime = ready.LastTransitionTime
	case old.Reason == reasonPending && old.Message == ready.Message:
		return nil
	case old.Reason == reasonPending:
		ready.LastTransitionTime = old.LastTransitionTime
	}
	others := collect.Filter(r.conditions, func(c condition) bool { return c.Type != "Ready" })
	o.Status.Conditions = append(others, ready)
	return send(ctx, w.updateStatus(r), o)
}

// CanAnswer returns the error that Answer would return now. It changes nothing.
func (w *Watch) CanAnswer(ctx context.Context, r *Request) error {
	return send(ctx, w.updateStatus(r).Param("dryRun", metav1.DryRunAll), statusOf(r))
}

// statusOf returns the body of an update that changes nothing. The API server keeps the rest of the object.
func statusOf(r *Request) *requestObject {
	o := &requestObject{TypeMeta: metav1.TypeMeta{APIVersion: apiVersion, Kind: requestKind.Kind}}
	o.ObjectMeta = metav1.ObjectMeta{
		Namespace: r.Namespace, Name: r.Name, UID: types.UID(r.UID), ResourceVersion: r.version,
	}
	o.Status.Conditions = r.conditions
	return o
}

func (w *Watch) updateStatus(r *Request) *rest.Request {
	return w.client.Put().Namespace(r.Namespace).Resource(requestKind.Resource).Name(r.Name).SubResource("status").
		SetHeader("Content-Type", runtime.ContentTypeJSON)
}

// IssuerStatus is the condition Ready of the ClusterIssuer.
type IssuerStatus struct {
	Ready           bool
	Reason, Message string
	Since           time.Time
}

// PublishIssuer creates the ClusterIssuer if it is missing, and sets its condition Ready. The object only informs
// users. Helm cannot create it together with its CRD.
func (w *Watch) PublishIssuer(ctx context.Context, s IssuerStatus) error {
	const version = IssuerGroup + "/v1alpha1"
	const path = "/apis/" + version + "/clusterissuers/" + IssuerName
	o := map[string]any{"apiVersion": version, "kind": IssuerKind, "metadata": metav1.ObjectMeta{Name: IssuerName}}
	err := send(ctx, apply(w.client).AbsPath(path), o)
	if err == nil {
		ready := newCondition("Ready", s.Ready, s.Reason, s.Message)
		ready.LastTransitionTime = timestamp(text.Time(s.Since))
		o["status"] = map[string]any{"conditions": conditions{ready}}
		err = send(ctx, apply(w.client).AbsPath(path, "status"), o)
	}
	if apierrors.IsNotFound(err) {
		err = fmt.Errorf("%w; apply its CRD, deploy/kubernetes/cert-manager/issuer.yaml", err)
	}
	if err != nil {
		return fmt.Errorf("writing ClusterIssuer %s: %w", IssuerName, err)
	}
	return nil
}

// apply begins a server-side apply.
func apply(client rest.Interface) *rest.Request {
	return client.Patch(types.ApplyPatchType).Param("fieldManager", "chancery").Param("force", "true")
}

// send completes a request with a body in JSON.
func send(ctx context.Context, request *rest.Request, body any) error {
	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return hint(request.Body(data).Do(ctx).Error())
}
