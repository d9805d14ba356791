//! The command that ends a pod's wait, for the log.

use super::policy::{Identity, Pods, Step};

/// `None` if the wait ends by itself.
pub(super) fn for_waiting_pod(
    identity: &Identity,
    namespace: &str,
    step: Step,
    pods: &Pods,
    lacks_room: bool,
) -> Option<String> {
    let unready = |is_outdated| {
        let unready = pods.iter().filter(|(_, pod)| !pod.is_ready && !pod.is_terminating);
        let chosen = unready.filter(|(_, pod)| pod.is_outdated == is_outdated);
        let names: Vec<_> =
            chosen.map(|(ordinal, _)| format!("{}-{ordinal}", identity.set)).collect();
        (!names.is_empty()).then(|| names.join(" "))
    };
    if let Some(names) = unready(true) {
        return Some(format!(
            "this pod waits for an unready pod, which Kubernetes updates only after this one: run \
             `kubectl delete pod {names} -n {namespace}`"
        ));
    }
    let cause = match unready(false) {
        Some(names) => format!("an unready pod: see `kubectl describe pod {names} -n {namespace}`"),
        None if lacks_room => {
            "memory: raise the pods' memory limit or --max-memory, or add pods".into()
        }
        None if step == Step::Leave => return None,
        None => "other nodes: see `piccolo status`".into(),
    };
    Some(format!(
        "this pod waits for {cause}. To stop it anyway, at the risk of an outage, use \
         `kubectl delete pod {} -n {namespace} --grace-period=1`",
        identity.name()
    ))
}
