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

// storage checks that each server gets its volume.
func (c *check) storage(ctx context.Context) error {
	wanted := c.Values.Server.Storage
	size, err := resource.ParseQuantity(wanted.Size)
	if err != nil {
		c.report(Failed, fmt.Sprintf("server.storage.size %.40q is not a quantity", wanted.Size),
			"--set server.storage.size=10Gi")
		return nil
	}
	classes, err := list[storageClass](ctx, c.Cluster, "/apis/storage.k8s.io/v1/storageclasses", nil)
	if err != nil {
		return err
	}
	name := cmp.Or(wanted.ClassName, defaultClass(classes))
	if err := c.volumeTemplate(ctx, size); err != nil {
		return err
	}
	unbound, err := c.unboundClaims(ctx, name)
	if err != nil {
		return err
	}
	if unbound == 0 {
		return c.pass("each server has its volume")
	}
	i := slices.IndexFunc(classes, func(class storageClass) bool { return class.Name == name })
	if i >= 0 && classes[i].Provisioner != noProvisioner {
		return c.provisioner(ctx, classes[i])
	}
	// No provisioner will create the missing volumes, so they must exist already.
	free, err := c.freeVolumes(ctx, name, size)
	if err != nil {
		return err
	}
	if free >= unbound {
		return c.pass("%s available for %s", text.Phrase(free, "PersistentVolume is", "PersistentVolumes are"),
			text.Count(unbound, "server"))
	}
	problem := "the cluster has no default StorageClass"
	if i >= 0 {
		problem = fmt.Sprintf("StorageClass %s creates no volumes", name)
	} else if name != "" {
		problem = fmt.Sprintf("StorageClass %s does not exist", name)
	}
	c.report(Failed, fmt.Sprintf("%s, and %d of the %s available; servers would stay Pending",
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

// volumeTemplate checks that an upgrade does not change the StatefulSet's immutable claim template.
func (c *check) volumeTemplate(ctx context.Context, size resource.Quantity) error {
	var set struct {
		Spec struct {
			VolumeClaimTemplates []corev1.PersistentVolumeClaim
		}
	}
	_, err := c.get(ctx, "/apis/apps/v1/namespaces/"+c.Namespace+"/statefulsets/chancery", &set)
	for _, claim := range set.Spec.VolumeClaimTemplates {
		class := classOf(&claim)
		has := claim.Spec.Resources.Requests.Storage()
		if class != c.Values.Server.Storage.ClassName || !has.Equal(size) {
			c.report(Failed, "an upgrade cannot change server.storage of the installed StatefulSet",
				fmt.Sprintf("%s%s,server.storage.size=%s, or uninstall first", setClass, class, has))
		}
	}
	return err
}

// unboundClaims counts the servers without a volume. It also reports a failure for each unbound claim of another class.
// A failed install leaves such a claim behind, and the StatefulSet would reuse it.
func (c *check) unboundClaims(ctx context.Context, class string) (int, error) {
	claims, err := list[corev1.PersistentVolumeClaim](ctx, c.Cluster,
		corePath("persistentvolumeclaims", c.Namespace, ""), nil)
	unbound := c.Values.Server.Replicas
	for _, claim := range claims {
		var ordinal int
		if _, err := fmt.Sscanf(claim.Name, "data-chancery-%d", &ordinal); err != nil ||
			ordinal >= c.Values.Server.Replicas {
			continue
		}
		// Kubernetes gives a claim without a class the default one, once there is one.
		getsDefault := claim.Spec.StorageClassName == nil && c.Values.Server.Storage.ClassName == ""
		if claim.Spec.VolumeName != "" {
			unbound--
		} else if classOf(&claim) != class && !getsDefault {
			c.report(Failed, fmt.Sprintf("the unbound claim %s would be reused, and its StorageClass is %q, not %q",
				claim.Name, classOf(&claim), class),
				fmt.Sprintf("kubectl -n %s delete persistentvolumeclaim %s", c.Namespace, claim.Name))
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

// provisioner checks that an EBS class has its CSI driver, because EKS has the class gp2 even without that driver. Any
// other provisioner is assumed to work.
func (c *check) provisioner(ctx context.Context, class storageClass) error {
	const driver = "ebs.csi.aws.com"
	if class.Provisioner == "kubernetes.io/aws-ebs" || class.Provisioner == driver {
		installed, err := c.get(ctx, "/apis/storage.k8s.io/v1/csidrivers/"+driver, nil)
		if err != nil {
			return err
		}
		if !installed {
			c.report(Failed, fmt.Sprintf("StorageClass %s needs the CSI driver %s, which is not installed",
				class.Name, driver), "install the add-on aws-ebs-csi-driver, or "+setClass+"NAME")
		}
	}
	return c.pass("StorageClass %s has the provisioner %s", class.Name, class.Provisioner)
}

// freeVolumes counts the unclaimed PersistentVolumes that a server's claim could bind.
func (c *check) freeVolumes(ctx context.Context, class string, size resource.Quantity) (free int, err error) {
	volumes, err := list[corev1.PersistentVolume](ctx, c.Cluster, "/api/v1/persistentvolumes", nil)
	for _, v := range volumes {
		block := v.Spec.VolumeMode != nil && *v.Spec.VolumeMode == corev1.PersistentVolumeBlock
		fits := v.Spec.Capacity.Storage().Cmp(size) >= 0 && slices.Contains(v.Spec.AccessModes, corev1.ReadWriteOnce)
		if v.Spec.ClaimRef == nil && !block && fits && v.Spec.StorageClassName == class {
			free++
		}
	}
	return free, err
}
