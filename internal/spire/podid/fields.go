package podid

import (
	"reflect"
	"slices"
	"strings"
	"text/template/parse"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// onlyInSPIRE reports whether a name is a field or getter of the whole Kubernetes objects, which SPIRE's templates get,
// but not of the parts that data has.
func onlyInSPIRE(name string) bool {
	inWhole := has[metav1.ObjectMeta](name) || has[corev1.PodSpec](name) || has[corev1.Container](name)
	inParts := has[Meta](name) || has[Spec](name) || has[Container](name)
	return inWhole && !inParts || strings.HasPrefix(name, "Get")
}

func has[T any](field string) bool {
	_, ok := reflect.TypeFor[T]().FieldByName(field)
	return ok
}

// fieldsIn returns the names of the fields that some nodes of a template select.
func fieldsIn[N parse.Node](nodes ...N) (names []string) {
	for _, node := range nodes {
		names = append(names, fieldsOf(node)...)
	}
	return names
}

func fieldsOf(node parse.Node) []string {
	switch n := node.(type) {
	case *parse.FieldNode:
		return n.Ident
	case *parse.VariableNode:
		return n.Ident[1:]
	case *parse.ChainNode:
		return slices.Concat(fieldsOf(n.Node), n.Field)
	case *parse.ActionNode:
		return fieldsOf(n.Pipe)
	case *parse.PipeNode:
		return fieldsIn(n.Cmds...)
	case *parse.CommandNode:
		return fieldsIn(n.Args...)
	case *parse.IfNode:
		return fieldsIn[parse.Node](n.Pipe, n.List, n.ElseList)
	case *parse.WithNode:
		return fieldsIn[parse.Node](n.Pipe, n.List, n.ElseList)
	case *parse.RangeNode:
		return fieldsIn[parse.Node](n.Pipe, n.List, n.ElseList)
	case *parse.ListNode:
		if n != nil { // an absent else
			return fieldsIn(n.Nodes...)
		}
	}
	return nil
}
