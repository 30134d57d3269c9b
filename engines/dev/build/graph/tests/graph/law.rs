//! A cached build equals a clean one after random edits.

use super::*;

#[test]
fn cached_equals_clean() {
    for rules in ["dist\n", ""] {
        let project = Project::new(&[(".gitignore", rules), ("p/src/0", "0"), ("q/src/0", "0")]);
        let mut actions = [
            task("p#copy", "mkdir -p dist; cp -a src/. dist", &[], &["p/dist/**"]),
            task(
                "p#list",
                "mkdir -p dist; ls src > dist/list$MODE.txt",
                &[],
                &["p/dist/**"],
            ),
            task(
                "q#join",
                "mkdir -p dist; cat src/* ../p/dist/* > dist/all",
                &["p#copy", "p#list"],
                &["q/dist/**"],
            ),
        ];
        let (mut seed, mut hits) = (7_u64, 0);
        let mut random = |limit: u64| {
            seed = seed
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % limit
        };
        for step in 0..40 {
            let (file, value) = (
                format!("{}/src/{}", ["p", "q"][random(2) as usize], 1 + random(2)),
                random(2),
            );
            let edit = match random(9) {
                0 | 1 => format!("echo {value} > {file}"),
                2 => format!("rm -f {file}"),
                3 => format!("touch {file}; chmod {} {file}", ["+x", "-x"][value as usize]),
                4 => "rm -rf p/dist".to_owned(),
                5 => "test ! -e p/dist/0 || echo edited > p/dist/0".to_owned(),
                6 => "rm -f q/dist/all".to_owned(),
                7 => format!(
                    "for file in .qd/cache/*/{}/[0-7]*; do truncate -c -s 1 $file; done",
                    ["blobs", "entries"][value as usize]
                ),
                _ => {
                    set_variable(&mut actions[1], &value.to_string());
                    "true".to_owned()
                }
            };
            project.shell(&edit);
            let states = project.build(&actions);
            hits += states.iter().filter(|state| *state == "cached").count();
            let clean = Project::new(&[]);
            clean.shell(&format!(
                "mkdir p q; cp -a {0}/p/src p; cp -a {0}/q/src q",
                project.path("").display()
            ));
            assert_eq!(clean.build(&actions), ["succeeded first run"; 3]);
            for package in ["p", "q"] {
                assert_eq!(
                    project.tree(package),
                    clean.tree(package),
                    "{rules:?}, step {step}: {edit}: {states:?}"
                );
            }
        }
        assert!(hits > 30, "{hits} hits with {rules:?}");
    }
}
