package release_test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	strict "sigs.k8s.io/yaml"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// workload is what a Deployment, a StatefulSet and their like have in common.
type workload struct {
	Spec struct{ Template *corev1.PodTemplateSpec }
}

func TestEveryPodMeetsTheRestrictedPodSecurityStandard(t *testing.T) {
	pods := 0
	for _, pattern := range []string{"docs/deploy/kubernetes/*.yaml", "docs/examples/*/kubernetes.yaml"} {
		files, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			for _, document := range documents(t, file) {
				var w workload
				if err := strict.Unmarshal(document, &w); err != nil {
					t.Fatalf("%s: %v", file, err)
				}
				if w.Spec.Template == nil {
					continue
				}
				pods++
				for _, violation := range violations(w.Spec.Template.Spec) {
					t.Errorf("%s: %s", file, violation)
				}
			}
		}
	}
	if pods < 2 {
		t.Errorf("found %d pod templates, want those of the server and the shop", pods)
	}
}

func TestPatchesKeepPodSecurityStandard(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(root, "docs/deploy/kubernetes/patches/*.yaml"))
	if err != nil || len(files) == 0 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		var patch appsv1.StatefulSet
		if err := strict.UnmarshalStrict(documents(t, file)[0], &patch); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		// Nothing may remain once the harmless fields are cleared.
		pod := patch.Spec.Template.Spec
		if pod.SecurityContext != nil {
			pod.SecurityContext.FSGroupChangePolicy = nil
		}
		for i := range pod.Containers {
			pod.Containers[i].Env = nil
			pod.Containers[i].VolumeMounts = nil
		}
		want := corev1.PodSpec{SecurityContext: &corev1.PodSecurityContext{}, Containers: []corev1.Container{{Name: "p2pcache"}}}
		if !reflect.DeepEqual(pod, want) {
			t.Errorf("%s also sets %+v", file, pod)
		}
	}
}

// violations returns how a pod falls short of the restricted Pod Security Standard. It is stricter
// than the standard: it allows only the security settings and volumes that the manifests need.
func violations(pod corev1.PodSpec) []string {
	var found []string
	require := func(ok bool, what string) {
		if !ok {
			found = append(found, what)
		}
	}
	require(!pod.HostNetwork && !pod.HostPID && !pod.HostIPC, "the pod shares a namespace of the host")
	for _, volume := range pod.Volumes {
		require(volume.Secret != nil, "volume "+volume.Name+" is not a secret")
	}
	const wantPod = "fsGroup: 65532\nrunAsGroup: 65532\nrunAsNonRoot: true\nrunAsUser: 65532\n" +
		"seccompProfile:\n  type: RuntimeDefault\n"
	got, _ := strict.Marshal(pod.SecurityContext)
	require(string(got) == wantPod, "the pod's securityContext must be:\n"+wantPod)

	const wantContainer = "allowPrivilegeEscalation: false\ncapabilities:\n  drop:\n  - ALL\n"
	for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
		got, _ := strict.Marshal(c.SecurityContext)
		required := strings.TrimSuffix(string(got), "readOnlyRootFilesystem: true\n")
		require(required == wantContainer, "the securityContext of "+c.Name+" must be:\n"+wantContainer)
		for _, port := range c.Ports {
			require(port.HostPort == 0, c.Name+" has a host port")
		}
	}
	return found
}

// The StatefulSet controller handles pods in ascending order, and stops at an adopted pod that
// lacks the volume of a claim. So the recipe must delete every pod itself, in that order.
func TestSnapshotRecipeReplacesPodsInOrder(t *testing.T) {
	sh := testenv.Program(t, "sh", "dash")
	var set appsv1.StatefulSet
	if err := strict.Unmarshal(read(t, "docs/deploy/kubernetes/statefulset.yaml"), &set); err != nil {
		t.Fatal(err)
	}
	want := []string{
		"delete statefulset " + set.Name + " --cascade=orphan",
		"apply --kustomize docs/deploy/kubernetes",
	}
	for i := range *set.Spec.Replicas {
		pod := fmt.Sprint(set.Name, "-", i)
		want = append(want,
			fmt.Sprint("exec ", pod, " -- /p2pcache members --wait --expect ", *set.Spec.Replicas),
			"delete pod "+pod,
			"wait --for=condition=Ready pod/"+pod)
	}
	recipe := ""
	patch := read(t, "docs/deploy/kubernetes/patches/snapshots.yaml")
	for _, line := range regexp.MustCompile(`(?m)^#   (.*\n)`).FindAllSubmatch(patch, -1) {
		recipe += string(line[1])
	}
	for name, c := range map[string]struct {
		kubectl string
		want    []string
	}{
		"all steps succeed":            {`echo "$*"`, want},
		"it is not safe to stop a pod": {`echo "$*"; [ "$1" != exec ]`, want[:3]},
	} {
		out, err := exec.Command(sh, "-c", "kubectl() { "+c.kubectl+"; }\n"+recipe).CombinedOutput()
		if got := strings.Split(strings.TrimSpace(string(out)), "\n"); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}
