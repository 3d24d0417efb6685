// Package manifest reads the memory sizes and the readiness probe from a Kubernetes manifest.
package manifest

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/dustin/go-humanize"
	"go.yaml.in/yaml/v3"
)

// StatefulSet is the project's manifest, relative to the root of the repository.
const StatefulSet = "docs/deploy/kubernetes/statefulset.yaml"

// Sizes are the memory sizes of a node.
type Sizes struct {
	Group    uint64 // of its cache
	GoMemory string // GOMEMLIMIT
	Limit    uint64 // of its container
}

// container is the part of a container's specification that is read.
type container struct {
	Env            []struct{ Name, Value string }
	Resources      struct{ Limits struct{ Memory string } }
	ReadinessProbe struct {
		HTTPGet struct{ Path string } `yaml:"httpGet"`
	} `yaml:"readinessProbe"`
}

// readContainer reads the first container of a StatefulSet.
func readContainer(file string) (container, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return container{}, err
	}
	var set struct {
		Spec struct {
			Template struct {
				Spec struct{ Containers []container }
			}
		}
	}
	if err := yaml.Unmarshal(text, &set); err != nil {
		return container{}, fmt.Errorf("%s: %w", file, err)
	}
	if len(set.Spec.Template.Spec.Containers) == 0 {
		return container{}, fmt.Errorf("%s has no container", file)
	}
	return set.Spec.Template.Spec.Containers[0], nil
}

// ReadProbe reads the path of the readiness probe of the first container of a StatefulSet.
func ReadProbe(file string) (path string, err error) {
	c, err := readContainer(file)
	if err != nil {
		return "", err
	}
	if c.ReadinessProbe.HTTPGet.Path == "" {
		return "", fmt.Errorf("%s has no HTTP readiness probe", file)
	}
	return c.ReadinessProbe.HTTPGet.Path, nil
}

// Read reads the sizes of the first container of a StatefulSet.
func Read(file string) (s Sizes, err error) {
	c, err := readContainer(file)
	if err != nil {
		return s, err
	}
	env := map[string]string{}
	for _, v := range c.Env {
		env[v.Name] = v.Value
	}
	_, options, _ := strings.Cut(env["P2PCACHE_GROUP"], "=") // NAME=SIZE,OPTION...
	size, _, _ := strings.Cut(options, ",")
	var groupErr, limitErr error
	s.Group, groupErr = humanize.ParseBytes(size)
	s.Limit, limitErr = humanize.ParseBytes(c.Resources.Limits.Memory)
	if s.GoMemory = env["GOMEMLIMIT"]; s.GoMemory == "" {
		err = errors.New("no GOMEMLIMIT")
	}
	if err := errors.Join(err, groupErr, limitErr); err != nil {
		return s, fmt.Errorf("%s: %w", file, err)
	}
	return s, nil
}
