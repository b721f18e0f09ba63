package kube

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
)

func TestStrayFieldsDoNotChangeTheKind(t *testing.T) {
	info, _ := runtime.SerializerInfoForMediaType(newCodecs(scheme.Scheme).SupportedMediaTypes(), runtime.ContentTypeJSON)
	for _, stray := range []string{`"apiversion": "x/v9"`, `"Kind": 5`, `"\u212aind": "Pod"`} {
		o, _, err := info.Serializer.Decode([]byte(`{"apiVersion": "v1", "kind": "ConfigMap", `+stray+`}`), nil, nil)
		if _, ok := o.(*corev1.ConfigMap); !ok {
			t.Errorf("%s: got %T, error %v", stray, o, err)
		}
	}
}

func TestDeepValuesAreEmptied(t *testing.T) {
	nested := func(depth int, inner string) string {
		return strings.Repeat("[", depth) + inner + strings.Repeat("]", depth)
	}
	text := `"` + strings.Repeat(`[\"{`, 2*maxDepth) + `\\"`
	for in, want := range map[string]string{
		nested(maxDepth-1, text):                  nested(maxDepth-1, text),
		nested(10_001, `"]",{"a":1}`) + `{"b":2}`: nested(maxDepth, "") + `{"b":2}`,
	} {
		got, err := io.ReadAll(&shallowBody{ReadCloser: io.NopCloser(iotest.OneByteReader(strings.NewReader(in)))})
		if err != nil || strings.ReplaceAll(string(got), " ", "") != want {
			t.Errorf("got %d bytes that end in %q, error %v", len(got), got[len(got)-20:], err)
		}
	}
}

func TestLargePagesAreSplit(t *testing.T) {
	const large, all = 12, 600
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from, _ := strconv.Atoi(r.URL.Query().Get("continue"))
		limit, _ := strconv.Atoi(r.URL.Query().Get("limit"))
		next := strconv.Itoa(from + limit)
		to := from + limit
		if to >= all {
			next = ""
			to = all
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"kind":"ConfigMapList","apiVersion":"v1","metadata":{"continue":%q},"items":[`, next)
		for i := from; i < to; i++ {
			if i > from {
				io.WriteString(w, ",")
			}
			if i < large {
				io.WriteString(w, strings.Repeat(" ", 1<<20))
			}
			fmt.Fprintf(w, `{"metadata":{"name":"%d"}}`, i)
		}
		io.WriteString(w, "]}")
	}))
	defer s.Close()
	client, err := Group(&rest.Config{Host: s.URL}, s.Client(), scheme.Scheme, corev1.SchemeGroupVersion)
	if err != nil {
		t.Fatal(err)
	}
	seen := 0
	pages := 0
	firstPage := 0
	w := &Watch{Client: client, Scheme: scheme.Scheme, Resource: "configmaps", List: func() runtime.Object {
		pages++
		return &corev1.ConfigMapList{}
	}}
	_, err = w.Each(t.Context(), "", func(o runtime.Object) {
		if name := o.(*corev1.ConfigMap).Name; name != strconv.Itoa(seen) {
			t.Fatalf("object %d is named %s", seen, name)
		}
		if seen++; pages == 1 {
			firstPage++
		}
	})
	if err != nil || seen != all || firstPage<<20 > maxPageBytes || pages > 20 {
		t.Errorf("%d objects in %d pages, %d in the first; error %v", seen, pages, firstPage, err)
	}
}
