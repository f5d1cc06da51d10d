//! The whole front over real sockets, with questions that are answered as the test says; how long it pauses between them.

use std::cell::RefCell;
use std::rc::Rc;

use tokio::io::AsyncReadExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::LocalSet;

use super::*;

/// What each replica answers, if it does.
type Answers = BTreeMap<SocketAddr, Option<Answer>>;

/// None: the replicas cannot be looked up.
#[derive(Clone, Default)]
struct Told(Rc<RefCell<Option<Answers>>>);

impl Backends for Told {
    type Backend = SocketAddr;
    type Connection = ();

    async fn find(&self) -> Result<Found<SocketAddr>, String> {
        let known = self.0.borrow();
        let known = known.as_ref().ok_or("no name server")?;
        Ok(found(known.keys().copied(), &[]))
    }

    async fn ask(&self, address: SocketAddr, _: &SocketAddr, _: Option<()>) -> (Answer, Option<()>) {
        let answer = self.0.borrow().as_ref().and_then(|known| known.get(&address).cloned().flatten());
        match answer {
            Some(answer) => (answer, None),
            None => std::future::pending().await,
        }
    }
}

impl Told {
    fn says(&self, address: SocketAddr, answer: Option<Answer>) {
        self.0.borrow_mut().get_or_insert_default().insert(address, answer);
    }
}

fn found(replicas: impl IntoIterator<Item = SocketAddr>, unanswered: &[SocketAddr]) -> Found<SocketAddr> {
    let replicas = replicas.into_iter().map(|address| (address, address)).collect();
    Found { replicas, unanswered: unanswered.to_vec() }
}

/// A server that sends its letter and then holds the connection.
async fn lettered_server(letter: u8) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::task::spawn_local(async move {
        let mut open = Vec::new();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::io::AsyncWriteExt::write_all(&mut stream, &[letter]).await.unwrap();
            open.push(stream);
        }
    });
    address
}

async fn until(told: &mut watch::Receiver<String>, words: &str) {
    let found = timeout(Duration::from_secs(30), told.wait_for(|line| line.contains(words))).await.is_ok();
    assert!(found, "{words}: {}", *told.borrow());
}

const CUT: CutAfter = CutAfter { silent: Duration::from_secs(1), refusing: None, ending: None };

#[tokio::test]
async fn connections_leave_a_replica_that_falls_silent_and_stay_when_names_are_away() {
    LocalSet::new()
        .run_until(async {
            let (first, second) = (lettered_server(b'a').await, lettered_server(b'b').await);
            let replicas = Told::default();
            let (tell, mut told) = watch::channel(String::new());
            let tell = move |line: &str| drop(tell.send(line.to_owned()));
            let front = Front::start("test", replicas.clone(), CUT, tell).unwrap();
            until(&mut told, "no name server").await;
            assert_eq!(front.watch().nobody().as_deref(), Some("no name server"));
            replicas.says(first, Some(Answer::Serves));
            until(&mut told, &format!("{first} serves")).await;
            assert_eq!(front.watch().nobody(), None);
            let mut client = TcpStream::connect(front.address()).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), b'a');

            replicas.says(second, Some(Answer::Serves));
            until(&mut told, &format!("{second} serves")).await;
            replicas.says(first, None);
            until(&mut told, &format!("{first} does not answer: no answer within 1.5s")).await;
            let cut = timeout(Duration::from_secs(10), client.read_u8()).await;
            assert!(cut.expect("cut in time").is_err());

            let mut client = TcpStream::connect(front.address()).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), b'b');
            *replicas.0.borrow_mut() = None;
            until(&mut told, &format!("{second} does not answer")).await;
            let stays = timeout(Duration::from_secs(4), client.read_u8()).await;
            assert!(stays.is_err(), "nobody else serves, so it is left alone: {stays:?}");
        })
        .await;
}

#[tokio::test]
async fn a_connection_and_who_waits_for_the_only_replica_hear_that_it_serves() {
    LocalSet::new()
        .run_until(async {
            // It refuses connections until it listens.
            let replica = TcpSocket::new_v4().unwrap();
            replica.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            let address = replica.local_addr().unwrap();
            let replicas = Told::default();
            replicas.says(address, Some(Answer::Silent("refused".into())));
            let (tell, mut told) = watch::channel(String::new());
            let tell = move |line: &str| drop(tell.send(line.to_owned()));
            let front = Front::start("test", replicas.clone(), CUT, tell).unwrap();
            until(&mut told, "refused").await;
            let _client = TcpStream::connect(front.address()).await.unwrap();
            let mut watch = front.watch();
            // One look is worth it; after it the front alone asks, for some time.
            assert_eq!(watch.nobody(), None);
            assert!((0..7).all(|_| watch.nobody().is_some_and(|why| why.contains("refused"))));
            assert_eq!(watch.nobody(), None);
            let changed = timeout(Duration::from_millis(200), watch.changed()).await;
            assert!(changed.is_err(), "it is refused, and that is no news");

            let listener = replica.listen(1).unwrap();
            replicas.says(address, Some(Answer::Serves));
            let heard = async {
                watch.changed().await;
                listener.accept().await.unwrap()
            };
            timeout(Duration::from_secs(4), heard).await.expect("before the front gives the connection up");
        })
        .await;
}

#[test]
fn questions_come_sooner_while_nobody_serves_and_soonest_while_a_leader_is_missing() {
    let milliseconds = Duration::from_millis;
    assert_eq!([false, true].map(|open| pause(false, None, open)), [ASK_EVERY; 2]);
    for (nobody_for, new, open) in
        [(0, 250, 100), (8_000, 250, 100), (16_000, 500, 125), (32_000, 1000, 250), (600_000, 1000, 1000)]
    {
        let pauses = [false, true].map(|open| pause(false, Some(milliseconds(nobody_for)), open));
        assert_eq!(pauses, [new, open].map(milliseconds), "{nobody_for} ms");
    }
    for nobody_for in [None, Some(Duration::ZERO), Some(milliseconds(600_000))] {
        assert_eq!(pause(true, nobody_for, false), ASK_SOON);
    }
}

/// Answers nobody, and counts the connections that are made to it.
#[derive(Clone, Default)]
struct Mute(Rc<RefCell<Vec<bool>>>);

impl Backends for Mute {
    type Backend = ();
    type Connection = ();

    async fn find(&self) -> Result<Found<()>, String> {
        Ok(Found { replicas: vec![(SocketAddr::from(([127, 0, 0, 1], 1)), ())], unanswered: Vec::new() })
    }

    async fn ask(&self, _: SocketAddr, (): &(), kept: Option<()>) -> (Answer, Option<()>) {
        let first = self.0.borrow().is_empty();
        self.0.borrow_mut().push(kept.is_some());
        if first { (Answer::Serves, Some(())) } else { std::future::pending().await }
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_answer_costs_no_connection_and_a_second_one_does() {
    LocalSet::new()
        .run_until(async {
            let (mute, (tell, mut told)) = (Mute::default(), watch::channel(String::new()));
            let asked = Rc::clone(&mute.0);
            let tell = move |line: &str| drop(tell.send(line.to_owned()));
            let _front = Front::start("test", mute, CUT, tell).unwrap();
            until(&mut told, "no answer within").await;
            timeout(Duration::from_secs(20), async {
                while asked.borrow().len() < 6 {
                    sleep(ASK_SOON).await;
                }
            })
            .await
            .unwrap();
            assert_eq!(asked.borrow()[..6], [false, true, true, false, false, false]);
        })
        .await;
}

fn watching<'a>(backends: &'a Told, doubts: &'a Notify) -> Watching<'a, Told> {
    Watching {
        what: "test",
        backends,
        began: Instant::now(),
        roster: Roster::new(CUT),
        known: BTreeMap::new(),
        questions: FuturesUnordered::new(),
        asked: BTreeSet::new(),
        not_found: None,
        served: Instant::now(),
        doubts,
    }
}

/// With the real clock: between two looks at it some nanoseconds pass, which are no time without anybody.
#[tokio::test]
async fn while_somebody_serves_questions_come_once_a_second() {
    let (backends, doubts) = (Told::default(), Notify::new());
    let replica: SocketAddr = "127.0.0.1:1".parse().unwrap();
    let mut watching = watching(&backends, &doubts);
    assert_eq!(watching.pause(false), ASK_WHILE_NOBODY.1);
    watching.roster.found([replica], Duration::ZERO);
    watching.roster.answered(replica, Answer::Serves, Duration::ZERO, Duration::ZERO);
    assert_eq!(watching.pause(true), ASK_EVERY);
}

#[tokio::test]
async fn only_a_replica_about_which_nobody_answers_stays_without_being_found() {
    let (backends, doubts) = (Told::default(), Notify::new());
    let [unanswered, gone, new] = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    let mut watching = watching(&backends, &doubts);
    watching.found(Ok(found([unanswered, gone], &[])));
    watching.roster.answered(unanswered, Answer::Leads, Duration::ZERO, Duration::ZERO);
    watching.found(Ok(found([new], &[unanswered])));
    assert_eq!(watching.roster.told(), format!("{unanswered} leads; {new} was not asked yet"));
}
