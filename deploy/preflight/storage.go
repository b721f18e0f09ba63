package preflight

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/chancery-project/chancery/internal/text"
)

const (
	setClass      = "--set server.storage.className="
	noProvisioner = "kubernetes.io/no-provisioner"
)

type storageClass struct {
	object
	Provisioner string
}

// checkStorage checks that each server gets its volume.
func checkStorage(ctx context.Context, t target, out *outcome) error {
	wanted := t.Values.Server.Storage
	size, err := resource.ParseQuantity(wanted.Size)
	if err != nil {
		out.report(Failed, fmt.Sprintf("server.storage.size %.40q is not a quantity", wanted.Size),
			"--set server.storage.size=10Gi")
		return nil
	}
	classes, err := list[storageClass](ctx, t.Cluster, "/apis/storage.k8s.io/v1/storageclasses", nil)
	if err != nil {
		return err
	}
	name := cmp.Or(wanted.ClassName, defaultClass(classes))
	if err := checkVolumeTemplate(ctx, t, out, size); err != nil {
		return err
	}
	unbound, err := checkUnboundClaims(ctx, t, out, name)
	if err != nil {
		return err
	}
	if unbound == 0 {
		return out.pass("each server has its volume")
	}
	i := slices.IndexFunc(classes, func(class storageClass) bool { return class.Name == name })
	if i >= 0 && classes[i].Provisioner != noProvisioner {
		return checkProvisioner(ctx, t, out, classes[i])
	}
	// No provisioner will create the missing volumes, so they must exist already.
	free, err := freeVolumes(ctx, t, name, size)
	if err != nil {
		return err
	}
	if free >= unbound {
		return out.pass("%s available for %s", text.Phrase(free, "PersistentVolume is", "PersistentVolumes are"),
			text.Count(unbound, "server"))
	}
	problem := "the cluster has no default StorageClass"
	if i >= 0 {
		problem = fmt.Sprintf("StorageClass %s creates no volumes", name)
	} else if name != "" {
		problem = fmt.Sprintf("StorageClass %s does not exist", name)
	}
	out.report(Failed, fmt.Sprintf("%s, and %d of the %s available; servers would stay Pending",
		problem, free, text.Phrase(unbound, "volume needed is", "volumes needed are")), suggestClass(classes))
	return nil
}

// defaultClass returns the newest class that is marked as the default, as the API server does.
func defaultClass(classes []storageClass) string {
	var newest storageClass
	for _, class := range classes {
		marked := class.Annotations["storageclass.kubernetes.io/is-default-class"] == "true" ||
			class.Annotations["storageclass.beta.kubernetes.io/is-default-class"] == "true"
		if marked && class.CreationTimestamp.After(newest.CreationTimestamp.Time) {
			newest = class
		}
	}
	return newest.Name
}

// suggestClass returns the fix for missing volumes, which names the classes that have a provisioner.
func suggestClass(classes []storageClass) string {
	var names []string
	for _, class := range classes {
		if class.Provisioner != noProvisioner {
			names = append(names, class.Name)
		}
	}
	switch len(names) {
	case 0:
		return "install a storage provisioner, and " + setClass + "NAME"
	case 1:
		return setClass + names[0]
	}
	return setClass + "NAME, with one of " + strings.Join(names, ", ")
}

// checkVolumeTemplate checks that an upgrade does not change the StatefulSet's immutable claim template.
func checkVolumeTemplate(ctx context.Context, t target, out *outcome, size resource.Quantity) error {
	var set struct {
		Spec struct {
			VolumeClaimTemplates []corev1.PersistentVolumeClaim
		}
	}
	_, err := t.get(ctx, "/apis/apps/v1/namespaces/"+t.Namespace+"/statefulsets/chancery", &set)
	for _, claim := range set.Spec.VolumeClaimTemplates {
		class := classOf(&claim)
		has := claim.Spec.Resources.Requests.Storage()
		if class != t.Values.Server.Storage.ClassName || !has.Equal(size) {
			out.report(Failed, "an upgrade cannot change server.storage of the installed StatefulSet",
				fmt.Sprintf("%s%s,server.storage.size=%s, or uninstall first", setClass, class, has))
		}
	}
	return err
}

// checkUnboundClaims counts the servers without a volume. It also reports a failure for each unbound claim of another
// class. A failed install leaves such a claim behind, and the StatefulSet would reuse it.
func checkUnboundClaims(ctx context.Context, t target, out *outcome, class string) (int, error) {
	claims, err := list[corev1.PersistentVolumeClaim](ctx, t.Cluster,
		corePath("persistentvolumeclaims", t.Namespace, ""), nil)
	unbound := t.Values.Server.Replicas
	for _, claim := range claims {
		var ordinal int
		if _, err := fmt.Sscanf(claim.Name, "data-chancery-%d", &ordinal); err != nil ||
			ordinal >= t.Values.Server.Replicas {
			continue
		}
		// Kubernetes gives a claim without a class the default one, once there is one.
		getsDefault := claim.Spec.StorageClassName == nil && t.Values.Server.Storage.ClassName == ""
		if claim.Spec.VolumeName != "" {
			unbound--
		} else if classOf(&claim) != class && !getsDefault {
			out.report(Failed, fmt.Sprintf("the unbound claim %s would be reused, and its StorageClass is %q, not %q",
				claim.Name, classOf(&claim), class),
				fmt.Sprintf("kubectl -n %s delete persistentvolumeclaim %s", t.Namespace, claim.Name))
		}
	}
	return unbound, err
}

func classOf(claim *corev1.PersistentVolumeClaim) string {
	if claim.Spec.StorageClassName == nil {
		return ""
	}
	return *claim.Spec.StorageClassName
}

// checkProvisioner checks that an EBS class has its CSI driver, because EKS has the class gp2 even without that driver.
// Any other provisioner is assumed to work.
func checkProvisioner(ctx context.Context, t target, out *outcome, class storageClass) error {
	const driver = "ebs.csi.aws.com"
	if class.Provisioner == "kubernetes.io/aws-ebs" || class.Provisioner == driver {
		installed, err := t.get(ctx, "/apis/storage.k8s.io/v1/csidrivers/"+driver, nil)
		if err != nil {
			return err
		}
		if !installed {
			out.report(Failed, fmt.Sprintf("StorageClass %s needs the CSI driver %s, which is not installed",
				class.Name, driver), "install the add-on aws-ebs-csi-driver, or "+setClass+"NAME")
		}
	}
	return out.pass("StorageClass %s has the provisioner %s", class.Name, class.Provisioner)
}

// freeVolumes counts the unclaimed PersistentVolumes that a server's claim could bind.
func freeVolumes(ctx context.Context, t target, class string, size resource.Quantity) (free int, err error) {
	volumes, err := list[corev1.PersistentVolume](ctx, t.Cluster, "/api/v1/persistentvolumes", nil)
	for _, v := range volumes {
		block := v.Spec.VolumeMode != nil && *v.Spec.VolumeMode == corev1.PersistentVolumeBlock
		fits := v.Spec.Capacity.Storage().Cmp(size) >= 0 && slices.Contains(v.Spec.AccessModes, corev1.ReadWriteOnce)
		if v.Spec.ClaimRef == nil && !block && fits && v.Spec.StorageClassName == class {
			free++
		}
	}
	return free, err
}
