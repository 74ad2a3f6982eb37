//! The writes of a TPC-C-like mix: new orders, payments and deliveries, with hot rows and composite keys.
use rand::{RngExt as _, rngs::StdRng};

use super::sql::{filled_table, list};

const WAREHOUSES: u32 = 4;
const DISTRICTS: u32 = 10;
const CUSTOMERS: u32 = 300;

/// Returns the statements that create the tables, with `items` rows of stock in each warehouse.
pub(super) fn schema(items: u32) -> Vec<String> {
    let districts = WAREHOUSES * DISTRICTS;
    let district = format!("i % {WAREHOUSES}, i DIV {WAREHOUSES} % {DISTRICTS}");
    vec![
        filled_table("warehouse", "w INT PRIMARY KEY, ytd DECIMAL(14,2), address CHAR(70)", "i, 0, MD5(i)", WAREHOUSES),
        filled_table(
            "district",
            "w INT, d INT, ytd DECIMAL(14,2), next_order INT, address CHAR(70), PRIMARY KEY (w, d)",
            &format!("{district}, 0, 0, MD5(i)"),
            districts,
        ),
        filled_table(
            "customer",
            "w INT, d INT, c INT, name VARCHAR(32), balance DECIMAL(12,2), payments INT, notes VARCHAR(500), \
             PRIMARY KEY (w, d, c), KEY (w, d, name)",
            &format!("{district}, i DIV {districts}, MD5(i), 0, 0, REPEAT(MD5(i), 12)"),
            districts * CUSTOMERS,
        ),
        filled_table(
            "stock",
            "w INT, item INT, quantity INT, ytd INT, order_count INT, notes VARCHAR(300), PRIMARY KEY (w, item)",
            &format!("i % {WAREHOUSES}, i DIV {WAREHOUSES}, 100, 0, 0, REPEAT(MD5(i), 9)"),
            WAREHOUSES * items,
        ),
        "CREATE TABLE sale (w INT, d INT, o INT, c INT, entered DATETIME, carrier INT, PRIMARY KEY (w, d, o), UNIQUE (w, d, c, o)); \
         CREATE TABLE open_sale (w INT, d INT, o INT, PRIMARY KEY (w, d, o)); \
         CREATE TABLE sale_line (w INT, d INT, o INT, n INT, item INT, amount DECIMAL(6,2), delivered DATETIME, notes CHAR(32), \
         PRIMARY KEY (w, d, o, n)); \
         CREATE TABLE history (w INT, d INT, c INT, paid DATETIME, amount DECIMAL(6,2), notes VARCHAR(32))"
            .to_owned(),
    ]
}

/// Returns a random transaction. `step` is the number of a new order.
pub(super) fn transaction(step: u32, items: u32, rng: &mut StdRng) -> String {
    let w = rng.random_range(0..WAREHOUSES);
    let d = rng.random_range(0..DISTRICTS);
    let c = rng.random_range(0..CUSTOMERS);

    // TPC-C's other 8% of transactions only read.
    let statements = match rng.random_range(0..92) {
        0..45 => format!(
            "UPDATE district SET next_order = next_order + 1 WHERE w = {w} AND d = {d}; \
             INSERT INTO sale VALUES ({w}, {d}, {step}, {c}, NOW(), NULL); INSERT INTO open_sale VALUES ({w}, {d}, {step}); \
             UPDATE stock SET quantity = quantity - 3, ytd = ytd + 3, order_count = order_count + 1 WHERE w = {w} AND item IN ({}); \
             INSERT INTO sale_line VALUES {};",
            list(0..10, |_| rng.random_range(0..items).to_string()),
            list(0..10, |n| format!(
                "({w}, {d}, {step}, {n}, {}, 9.99, NULL, MD5({n}))",
                rng.random_range(0..items)
            )),
        ),
        45..88 => format!(
            "UPDATE warehouse SET ytd = ytd + 9.99 WHERE w = {w}; UPDATE district SET ytd = ytd + 9.99 WHERE w = {w} AND d = {d}; \
             UPDATE customer SET balance = balance - 9.99, payments = payments + 1 WHERE w = {w} AND d = {d} AND c = {c}; \
             INSERT INTO history VALUES ({w}, {d}, {c}, NOW(), 9.99, MD5({step}));"
        ),
        _ => (0..DISTRICTS).map(|d| delivery(&format!("w = {w} AND d = {d}"), c)).collect(),
    };
    format!("BEGIN; {statements} COMMIT")
}

/// Returns the statements that deliver the oldest order of a district.
fn delivery(district: &str, customer: u32) -> String {
    format!(
        "SET @o = (SELECT MIN(o) FROM open_sale WHERE {district}); DELETE FROM open_sale WHERE {district} AND o = @o; \
         UPDATE sale SET carrier = 1 WHERE {district} AND o = @o; UPDATE sale_line SET delivered = NOW() WHERE {district} AND o = @o; \
         UPDATE customer SET balance = balance + 99.9 WHERE {district} AND c = {customer};"
    )
}
