package main

import (
	"fmt"
	"math/rand/v2"
	"slices"

	openfgav1 "github.com/openfga/api/proto/openfga/v1"
)

const model = `model
  schema 1.1
type user
type group
  relations
    define member: [user, group#member]
type folder
  relations
    define parent: [folder]
    define viewer: [user, group#member] or viewer from parent
type document
  relations
    define parent: [folder]
    define owner: [user]
    define viewer: [user, group#member] or owner or viewer from parent
`

const (
	users       = 5000
	departments = 50
	teams       = 500
	topFolders  = 100
	// Three levels, with three subfolders in each folder of the upper two.
	folders   = topFolders * (1 + 3 + 9)
	documents = 20000
)

// dataset is a shared drive: users in teams in departments, and documents in three levels of folders.
type dataset struct {
	tuples []*openfgav1.TupleKey
	// The usersets that each user or userset is directly part of. They give the expected answers.
	partOf map[string][]string
}

func newDataset() *dataset {
	d := &dataset{partOf: map[string][]string{}}
	random := rand.New(rand.NewPCG(1, 1))
	anyUser := func() string { return name("user:", random.IntN(users)) }
	anyTeam := func() string { return name("group:team", random.IntN(teams)) + "#member" }
	for team := range teams {
		d.add(name("group:department", team%departments), "member", name("group:team", team)+"#member")
	}
	for user := range users {
		d.add(name("group:team", user%teams), "member", name("user:", user))
		d.add(name("group:team", (user+1+random.IntN(teams-1))%teams), "member", name("user:", user))
	}
	for index := range folders {
		folder := name("folder:", index)
		if index < topFolders {
			d.add(folder, "viewer", name("group:department", index%departments)+"#member")
			continue
		}
		d.add(folder, "parent", name("folder:", (index-topFolders)/3))
		d.add(folder, "viewer", anyTeam())
	}
	for index := range documents {
		document := name("document:", index)
		d.add(document, "parent", name("folder:", random.IntN(folders)))
		d.add(document, "owner", anyUser())
		switch index % 10 {
		case 0:
			d.add(document, "viewer", anyUser())
		case 1:
			d.add(document, "viewer", anyTeam())
		}
	}
	return d
}

func name(prefix string, index int) string { return fmt.Sprint(prefix, index) }

func (d *dataset) add(object, relation, user string) {
	d.tuples = append(d.tuples, &openfgav1.TupleKey{Object: object, Relation: relation, User: user})
	switch relation {
	case "parent":
		user, relation = user+"#viewer", "viewer"
	case "owner":
		relation = "viewer"
	}
	d.partOf[user] = append(d.partOf[user], object+"#"+relation)
}

// visible returns the documents that a user may view, sorted.
func (d *dataset) visible(user string) []string {
	var found []string
	seen := map[string]bool{}
	for queue := []string{user}; len(queue) > 0; queue = queue[1:] {
		for _, userset := range d.partOf[queue[0]] {
			if seen[userset] {
				continue
			}
			seen[userset] = true
			if userset[0] == 'd' {
				found = append(found, userset[:len(userset)-len("#viewer")])
			} else {
				queue = append(queue, userset)
			}
		}
	}
	slices.Sort(found)
	return found
}

type check struct {
	user, document string
	allowed        bool
}

// checks returns 20,000 checks of 1,000 users in random order. Half are of a document that the user is known to see.
func (d *dataset) checks() []check {
	random := rand.New(rand.NewPCG(2, 2))
	var all []check
	for _, index := range random.Perm(users)[:1000] {
		user := name("user:", index)
		visible := d.visible(user)
		for range 10 {
			other := name("document:", random.IntN(documents))
			_, allowed := slices.BinarySearch(visible, other)
			all = append(all, check{user, visible[random.IntN(len(visible))], true}, check{user, other, allowed})
		}
	}
	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}
