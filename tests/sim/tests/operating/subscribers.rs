//! Which subscribers a crash disconnects, and how often.

use piccolo_sim::client::Expected;
use piccolo_sim::cluster::StartMode;
use piccolo_sim::for_seeds;

use super::*;

const STEP: Duration = Duration::from_millis(2);
const VICTIM: usize = 0;
const HEALTHY: [usize; 3] = [1, 2, 3];

/// A subscriber that reconnects at once.
struct Listener {
    command: &'static str,
    client: usize,
}

impl Listener {
    fn subscribe_if_closed(&self, world: &mut World, seen_losses: &mut Option<usize>) {
        let losses = Some(self.disconnects(world));
        if std::mem::replace(seen_losses, losses) != losses {
            world.send_pipeline_now(self.client, vec![(self.command.into(), Expected::Recorded)]);
            world.expect_replies(self.client, 100_000);
        }
    }

    fn disconnects(&self, world: &World) -> usize {
        world.clients[self.client].lost_connections.len()
    }
}

/// Crashes and restarts one of four nodes, while clients of all nodes publish in transactions
/// across slots to `channel`, where `#` stands for a number. Returns the most disconnects that a
/// listener with each command has had at a healthy node.
fn disconnects<const N: usize>(
    seed: u64,
    channel: &str,
    commands: [&'static str; N],
) -> [usize; N] {
    let mut world = World::with_replicas(seed, &[1, 2, 1, 1], 3);
    world.hosts.iter_mut().for_each(|host| host.event_classes = "KEA");
    world.checkers.allow_slow_replies = true;
    start_all(&mut world, 4);
    world.settle(60 * SECOND);
    let listeners = commands.map(|command| {
        HEALTHY.map(|host| Listener { command, client: world.add_scripted_client(host) })
    });
    let mut seen_losses = vec![None; N * HEALTHY.len()];
    let publishers: Vec<usize> = (0..24).map(|at| world.add_scripted_client(at % 4)).collect();
    for step in 0..6000 {
        match step {
            200 => world.kill(VICTIM),
            1200 => world.start(VICTIM, &StartMode::Join(HEALTHY.into())),
            _ => {}
        }
        for (listener, seen) in listeners.iter().flatten().zip(&mut seen_losses) {
            listener.subscribe_if_closed(&mut world, seen);
        }
        for client in publishers.iter().copied().filter(|_| (150..=200).contains(&step)) {
            let number = format!("{step}.{client}");
            let publish = format!("PUBLISH {} 1", channel.replace('#', &number));
            let (a, b) = (format!("SET a{number} 1"), format!("SET b{number} 1"));
            let lines = ["MULTI".to_owned(), a, b, publish, "EXEC".to_owned()];
            if world.clients[client].in_flight() == 0 {
                world.send_pipeline_now(client, lines.map(|it| (it, Expected::Recorded)).into());
            }
        }
        world.run(STEP);
    }
    listeners.map(|all| all.iter().map(|it| it.disconnects(&world)).max().unwrap_or(0))
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn a_crash_disconnects_only_the_subscribers_of_lost_messages_and_only_once() {
    let name = "a_crash_disconnects_only_the_subscribers_of_lost_messages_and_only_once";
    for_seeds(name, 0..6, |seed| {
        let affected = ["SUBSCRIBE jobs", "PSUBSCRIBE j?bs", "SUBSCRIBE __keyevent@0__:set"];
        // The crash may come between two transactions, and then loses only keyspace events.
        let counts = disconnects(seed, "jobs", affected);
        assert!(matches!(counts, [1, 1, 1] | [0, 0, 1]), "{counts:?}");
        let others = ["SUBSCRIBE jobs2", "PSUBSCRIBE chat*", "SSUBSCRIBE jobs"];
        assert_eq!(disconnects(seed, "jobs", others), [0; 3]);
    });
}

#[test]
#[ignore = "needs minutes, or the few-slots feature"]
fn long_channel_names_are_reported_by_their_prefix() {
    for_seeds("long_channel_names_are_reported_by_their_prefix", SEEDS, |seed| {
        let channel = format!("jobs:#:{}", "x".repeat(3000));
        let commands = ["PSUBSCRIBE jobs:*x", "PSUBSCRIBE chat:*", "SUBSCRIBE jobs"];
        assert_eq!(disconnects(seed, &channel, commands), [1, 0, 0]);
    });
}
