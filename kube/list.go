package kube

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
)

const (
	pageSize = 250
	// maxPageBytes bounds a page of several objects. A larger one is requested again with fewer objects.
	maxPageBytes = 8 << 20

	// protobufPrefix starts each Kubernetes object in protobuf.
	protobufPrefix = "k8s\x00"
)

var errPageTooLarge = errors.New("the page is too large")

// list is the reflector's list function. It reads all pages, and trims each before it requests the next. It ignores the
// reflector's options, because at resourceVersion 0 an API server disregards the limit and sends everything in one
// response.
func (r *run) list(ctx context.Context, _ metav1.ListOptions) (_ runtime.Object, err error) {
	all := &internalversion.List{}
	trim := r.listTrim()
	if r.w.List == nil {
		return all, nil
	}
	all.ResourceVersion, err = r.w.Each(ctx, r.w.Namespace, func(o runtime.Object) {
		all.Items = append(all.Items, trim(o))
	})
	if err != nil {
		return nil, r.fail(err)
	}
	return all, nil
}

// Each lists the objects of a namespace, or of all if it is empty, with one page in memory at a time. It returns the
// list's resourceVersion. It calls none of the Watch's callbacks, and may run concurrently with Run.
func (w *Watch) Each(ctx context.Context, namespace string, visit func(runtime.Object)) (string, error) {
	for options := (metav1.ListOptions{Limit: pageSize}); ; {
		page, size, err := w.page(ctx, namespace, options)
		if errors.Is(err, errPageTooLarge) {
			options.Limit = max(options.Limit/4, 1)
			continue
		} else if err != nil {
			return "", err
		}
		m, err := meta.ListAccessor(page)
		if err != nil {
			return "", err
		}
		err = meta.EachListItemWithAlloc(page, func(o runtime.Object) error { visit(o); return nil })
		options.Continue = m.GetContinue()
		if err != nil || options.Continue == "" {
			return m.GetResourceVersion(), err
		}
		if size < maxPageBytes/4 { // the pages are small again, so undo any reduction
			options.Limit = min(options.Limit*2, pageSize)
		}
	}
}

// page returns one page and its size in bytes.
func (w *Watch) page(ctx context.Context, namespace string, o metav1.ListOptions) (runtime.Object, int, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	body, err := w.request(namespace, o).Stream(ctx)
	if err != nil {
		return nil, 0, err
	}
	defer body.Close()
	limit := int64(maxPageBytes)
	if o.Limit == 1 { // the API server bounds a single object
		limit = math.MaxInt64
	}
	data, err := io.ReadAll(io.LimitReader(body, limit))
	if err != nil {
		return nil, 0, err
	} else if int64(len(data)) == limit {
		return nil, 0, errPageTooLarge
	}
	page := w.List()
	return page, len(data), w.decodePage(data, page)
}

// decodePage decodes a page in protobuf or JSON.
func (w *Watch) decodePage(data []byte, page runtime.Object) error {
	if !bytes.HasPrefix(data, []byte(protobufPrefix)) {
		// The decoder assumes a missing kind, and so would take a proxy's "{}" for an empty list.
		if kind, err := (exactKind{}).Interpret(data); err != nil || !strings.HasSuffix(kind.Kind, "List") {
			return errors.New("the response is not a list of objects")
		}
	}
	return runtime.DecodeInto(serializer.NewCodecFactory(w.Scheme).UniversalDeserializer(), data, page)
}
