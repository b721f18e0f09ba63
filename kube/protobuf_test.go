package kube

import (
	"bytes"
	"io"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
)

func TestEventsAreDecodedInPlace(t *testing.T) {
	info, _ := runtime.SerializerInfoForMediaType(newCodecs(scheme.Scheme).SupportedMediaTypes(),
		runtime.ContentTypeProtobuf)
	want := &corev1.Secret{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"}, ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Data: map[string][]byte{"key": []byte("value")},
	}
	var object bytes.Buffer
	if err := info.Serializer.Encode(want, &object); err != nil {
		t.Fatal(err)
	}
	frame, err := (&metav1.WatchEvent{Type: "ADDED", Object: runtime.RawExtension{Raw: object.Bytes()}}).Marshal()
	if err != nil {
		t.Fatal(err)
	}
	var event metav1.WatchEvent
	if _, _, err := info.StreamSerializer.Decode(frame[:len(frame)-1], nil, &event); err == nil {
		t.Error("a truncated event was decoded")
	}
	if _, _, err := info.StreamSerializer.Decode(frame, nil, &event); err != nil || event.Type != "ADDED" {
		t.Fatalf("the event is %q, error %v", event.Type, err)
	}
	if _, _, err := info.Serializer.Decode(event.Object.Raw[:object.Len()/2], nil, nil); err == nil {
		t.Error("a truncated object was decoded")
	}
	got, _, err := info.Serializer.Decode(event.Object.Raw, nil, nil)
	clear(frame) // as the next event overwrites it
	if !reflect.DeepEqual(got, want) || event.Object.Raw[0] != 0 {
		t.Errorf("got %v, error %v; or the object was copied", got, err)
	}
}

// BenchmarkEvent decodes the event of a pod of 5 KB, with these serializers and with client-go's.
func BenchmarkEvent(b *testing.B) {
	pod := &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Name: "a", Annotations: map[string]string{"a": strings.Repeat("a", 5000)}},
	}
	for name, codecs := range map[string]runtime.NegotiatedSerializer{
		"in-place": newCodecs(scheme.Scheme), "client-go": scheme.Codecs.WithoutConversion(),
	} {
		b.Run(name, func(b *testing.B) {
			info, _ := runtime.SerializerInfoForMediaType(codecs.SupportedMediaTypes(), runtime.ContentTypeProtobuf)
			object, err := runtime.Encode(info.Serializer, pod)
			if err != nil {
				b.Fatal(err)
			}
			frame, _ := (&metav1.WatchEvent{Type: "ADDED", Object: runtime.RawExtension{Raw: object}}).Marshal()
			b.ReportAllocs()
			for b.Loop() {
				var event metav1.WatchEvent
				if _, _, err := info.StreamSerializer.Decode(frame, nil, &event); err != nil {
					b.Fatal(err)
				}
				if _, _, err := info.Serializer.Decode(event.Object.Raw, nil, nil); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestWaitingEventsAreReadAtOnce(t *testing.T) {
	info, _ := runtime.SerializerInfoForMediaType(newCodecs(scheme.Scheme).SupportedMediaTypes(),
		runtime.ContentTypeProtobuf)
	var body bytes.Buffer
	const events, size = 8, 5000
	for i := range byte(events) {
		if _, err := info.StreamSerializer.NewFrameWriter(&body).Write(bytes.Repeat([]byte{i}, size)); err != nil {
			t.Fatal(err)
		}
	}
	frames := info.StreamSerializer.NewFrameReader(io.NopCloser(&body))
	frame := make([]byte, size)
	for i := range byte(events) {
		if n, err := frames.Read(frame); err != nil || bytes.Count(frame[:n], []byte{i}) != size || body.Len() > 0 {
			t.Fatalf("event %d: %d bytes, error %v; %d bytes are unread", i, n, err, body.Len())
		}
	}
}
