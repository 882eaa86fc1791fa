//! Random changes of the table `orders`, in SQL that PostgreSQL and MySQL both accept.

use std::fmt::Write;

/// Generator of statements. It knows the effect of each, so all of them must be run.
#[derive(Default)]
pub struct Workload {
    /// Number of inserts and updates. Each writes its own number into the column `version`.
    pub version: u64,
    /// Ids that were deleted or changed. No id is used twice.
    pub deleted: Vec<u64>,
    ids: Vec<u64>,
    last_id: u64,
    /// Number in the name of the added column, or 0 without one.
    extra: u64,
    /// Changes of the table's columns, which precede the next changes of rows.
    alterations: String,
    random: u64,
}

impl Workload {
    /// Returns the statements that create the table with `rows` rows.
    pub fn create_table(&mut self, rows: u64) -> String {
        self.ids = (1..=rows).collect();
        self.last_id = rows;
        let row = |id: &u64| format!("({id}, 0, {}.25, 'row {id}')", id % 1_000);
        let insert = |ids: &[u64]| {
            let rows: Vec<String> = ids.iter().map(row).collect();
            format!("INSERT INTO orders VALUES {};\n", rows.join(", "))
        };
        "CREATE TABLE orders (id bigint PRIMARY KEY, version bigint, amount decimal(10, 2), note varchar(40));\n"
            .to_owned()
            + &self.ids.chunks(1_000).map(insert).collect::<String>()
    }

    /// Adds a column whose default changes all rows without an event.
    pub fn add_column(&mut self) {
        self.extra += 1;
        let extra = self.extra;
        self.alterations += &format!("ALTER TABLE orders ADD extra_{extra} int DEFAULT {extra};\n");
    }

    /// Drops the added column, and adds another one.
    pub fn replace_column(&mut self) {
        self.alterations += &format!("ALTER TABLE orders DROP extra_{};\n", self.extra);
        self.add_column();
    }

    /// Returns the names of the present columns.
    pub fn columns(&self) -> Vec<String> {
        let fixed = ["id", "version", "amount", "note"].map(str::to_owned);
        [&fixed[..], &[format!("extra_{}", self.extra)]].concat()
    }

    /// Returns `count` changes, in transactions of random sizes.
    pub fn changes(&mut self, count: usize) -> String {
        let mut sql = std::mem::take(&mut self.alterations) + "BEGIN;\n";
        for _ in 0..count {
            let change = self.change();
            let end = if self.below(8) == 0 {
                "COMMIT; BEGIN;"
            } else {
                ""
            };
            writeln!(sql, "{change}; {end}").unwrap();
        }
        sql + "COMMIT;"
    }

    fn change(&mut self) -> String {
        let at = self.below(self.ids.len());
        let id = self.ids[at];
        let choice = self.below(10);
        if choice < 2 {
            self.deleted.push(self.ids.swap_remove(at));
            return format!("DELETE FROM orders WHERE id = {id}");
        }
        self.version += 1;
        let version = self.version;
        let amount = format!("{}.{:02}", self.below(1_000), self.below(100));
        if choice < 6 {
            let note = ["NULL", "'größer'", "note"][self.below(3)];
            return format!(
                "UPDATE orders SET version = {version}, amount = {amount}, note = {note} WHERE id = {id}"
            );
        }
        self.last_id += 1;
        let new_id = self.last_id;
        if choice < 7 {
            self.deleted
                .push(std::mem::replace(&mut self.ids[at], new_id));
            return format!("UPDATE orders SET id = {new_id}, version = {version} WHERE id = {id}");
        }
        self.ids.push(new_id);
        format!("INSERT INTO orders (id, version, amount) VALUES ({new_id}, {version}, {amount})")
    }

    /// Returns the next number of Knuth's linear congruential generator, below `end`.
    fn below(&mut self, end: usize) -> usize {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).unwrap() % end
    }
}
